//! Reads the headers of entries, and none of their values.

use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, Layout, Place};
use crate::format::frame::FrameHeader;
use crate::format::segment_header;
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::state::log_entries::any_header;
use crate::state::store_state::StoreState;

impl StoreState {
    /// Visits the entries of the frames from the offset `from` on, until it has passed `bytes_max`. Returns
    /// the offset of the next frame. The keys are not verified. Skips the rest of a damaged segment, and
    /// reports that as `work`.
    pub(super) fn each_header(
        &self,
        work: &'static str,
        segment: &Segment,
        from: u64,
        bytes_max: u64,
        visit: &mut dyn FnMut(&FrameHeader, &EntryHeader<'_>, &Layout),
    ) -> u64 {
        let end = segment.end();
        let mut read = || -> Result<u64> {
            let map = segment.map()?;
            let io = |e| Error::io("read", &segment.path, &e);
            let mut frames = FrameReader::up_to(segment, &map, self.log.identity.alignment.bytes(), end);
            let mut offset = from.max(segment_header::LENGTH);
            let last = end.min(offset.saturating_add(bytes_max));
            while offset < last {
                let damaged = || Error::damaged(&segment.path, offset, "the header of a frame is unreadable");
                let (header, _) = frames.header(offset).map_err(io)?.ok_or_else(damaged)?;
                if header.kind.has_entries() {
                    frames
                        .entries(offset, &header, &mut |entry_header, layout| {
                            visit(&header, entry_header, layout)
                        })
                        .map_err(io)?;
                }
                offset += header.frame_length();
            }
            Ok(offset)
        };
        read().unwrap_or_else(|error| {
            self.background_errors.record::<()>(work, Err(error));
            end
        })
    }

    /// The place of the value of an entry; `None` if the entry is damaged or has moved.
    pub(crate) fn place_at(&self, address: Address) -> Option<Place> {
        let table = self.log.segments.now();
        let segment = table.in_slot(address.segment_slot())?;
        any_header(segment, address, self.log.identity.alignment.bytes())
            .map(|(entry_header, _)| entry_header.place)
    }
}
