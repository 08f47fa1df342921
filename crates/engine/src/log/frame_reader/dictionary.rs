//! The part of [`FrameReader`] that handles the dictionary of a compacted segment.
//!
//! Compressed values may need the dictionary, so a segment has two copies of it, each after a frame header.
//! The [`Placement`] says where: in the first and the last frame, or, in older segments, both in the first
//! frame.
//!
//! If the header of one copy is damaged, the header of the other copy stands in for it. A reader can then
//! still step over the frame.

use std::io;

use super::{FrameReader, Source};
use crate::format::dictionary::{BOTH_ARE_DAMAGED, COPY_LENGTH, ONE_IS_DAMAGED, Placement, Position, START};
use crate::format::frame::{self, FrameHeader};
use crate::numbers::FrameNumber;

impl<S: Source> FrameReader<S> {
    /// The header that was at `offset`, if the other copy shows that a dictionary begins there.
    #[cold]
    pub(super) fn lost_dictionary_header(&mut self, offset: u64) -> io::Result<Option<FrameHeader>> {
        // The reader does not know the placement, so it tries each.
        for placement in Placement::ALL {
            let [first, second] = placement.copies(self.end);
            let other_copy = if offset == first.frame {
                second
            } else if offset == second.frame {
                first
            } else {
                continue;
            };
            let Some(header) = self.stored_header(other_copy)? else { continue };
            if Placement::of_frame(&header) != Some(placement) {
                continue;
            }
            // The other copy may be a frame with another number.
            if let Some(number) = self.number_of_frame(offset)? {
                return Ok(Some(FrameHeader { number, ..header }));
            }
        }
        Ok(None)
    }

    /// The header at `at.offset`, verified as that of a frame at `at.frame`. The two offsets differ only for
    /// a second copy inside the first frame. Unlike [`Self::header`], this never falls back on another copy.
    fn stored_header(&mut self, at: Position) -> io::Result<Option<FrameHeader>> {
        if at.offset + frame::LENGTH > self.end {
            return Ok(None);
        }
        let bytes = self.source.slice(at.offset, frame::LENGTH)?;
        Ok(FrameHeader::decode(bytes, self.nonce, at.frame).map(|(header, _)| header))
    }

    /// The number of the frame at `target_offset`, counted from the start of the segment; `None` unless the
    /// earlier headers lead exactly there.
    fn number_of_frame(&mut self, target_offset: u64) -> io::Result<Option<FrameNumber>> {
        let mut offset = START;
        let mut number = FrameNumber(1);
        while offset < target_offset {
            let Some(header) = self.stored_header(Position { offset, frame: offset })? else {
                return Ok(None);
            };
            offset = offset.saturating_add(header.frame_length());
            number = number.next();
        }
        Ok((offset == target_offset).then_some(number))
    }

    /// Verifies both copies, and returns the offset and a description of any damage. [`Self::verify`] ignores
    /// such damage, because no key depends on the dictionary.
    ///
    /// Does nothing unless `header` is a dictionary and the first frame of its segment. So a scan reports the
    /// damage once.
    pub(crate) fn dictionary_damage(
        &mut self,
        header: &FrameHeader,
    ) -> io::Result<Option<(u64, &'static str)>> {
        let Some(placement) = Placement::of_frame(header) else { return Ok(None) };
        if header.number != FrameNumber(1) {
            return Ok(None);
        }
        let mut damaged = Vec::new();
        for copy in placement.copies(self.end) {
            if !self.is_copy_valid(copy)? {
                damaged.push(copy.offset);
            }
        }
        Ok(match damaged[..] {
            [] => None,
            [offset] => Some((offset, ONE_IS_DAMAGED)),
            _ => Some((START, BOTH_ARE_DAMAGED)),
        })
    }

    fn is_copy_valid(&mut self, copy: Position) -> io::Result<bool> {
        if copy.offset + COPY_LENGTH > self.end {
            return Ok(false);
        }
        let bytes = self.source.slice(copy.offset, COPY_LENGTH)?;
        Ok(copy.decode(bytes, self.nonce).is_some())
    }
}
