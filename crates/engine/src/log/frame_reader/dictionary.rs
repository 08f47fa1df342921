//! Reads the frames of a dictionary. One copy stands in for the other, also for its header.

use std::io;

use super::{FrameReader, Source};
use crate::format::dictionary::{BOTH_ARE_DAMAGED, COPY_LENGTH, ONE_IS_DAMAGED, Placement, Position, START};
use crate::format::frame::{self, FrameHeader};
use crate::numbers::FrameNumber;

impl<S: Source> FrameReader<S> {
    /// The header that was at `offset`, if the other copy shows that a dictionary begins there.
    #[cold]
    pub(super) fn lost_dictionary_header(&mut self, offset: u64) -> io::Result<Option<FrameHeader>> {
        for placement in Placement::ALL {
            let [first, second] = placement.copies(self.end);
            let other = match offset {
                START => second,
                _ if offset == second.frame => first,
                _ => continue,
            };
            if let Some(header) = self.stored_header(other)?
                && Placement::of_frame(&header) == Some(placement)
                && let Some(number) = self.number_of_frame(offset)?
            {
                return Ok(Some(FrameHeader { number, ..header }));
            }
        }
        Ok(None)
    }

    fn stored_header(&mut self, at: Position) -> io::Result<Option<FrameHeader>> {
        if at.offset + frame::LENGTH > self.end {
            return Ok(None);
        }
        let bytes = self.source.slice(at.offset, frame::LENGTH)?;
        Ok(FrameHeader::decode(bytes, self.nonce, at.frame).map(|(header, _)| header))
    }

    /// Counts the frames up to `wanted`; `None` unless the earlier headers lead there.
    fn number_of_frame(&mut self, wanted: u64) -> io::Result<Option<FrameNumber>> {
        let mut offset = START;
        let mut number = FrameNumber(1);
        while offset < wanted {
            let Some(header) = self.stored_header(Position { offset, frame: offset })? else {
                return Ok(None);
            };
            offset = offset.saturating_add(header.frame_length());
            number = number.next();
        }
        Ok((offset == wanted).then_some(number))
    }

    /// The damage in either copy, if this is the first frame of a dictionary. [`Self::verify`] ignores that, because
    /// no key depends on it.
    pub(crate) fn dictionary_damage(
        &mut self,
        header: &FrameHeader,
    ) -> io::Result<Option<(u64, &'static str)>> {
        let (Some(placement), FrameNumber(1)) = (Placement::of_frame(header), header.number) else {
            return Ok(None);
        };
        let mut damaged = Vec::new();
        for copy in placement.copies(self.end) {
            if copy.offset + COPY_LENGTH > self.end
                || copy.decode(self.source.slice(copy.offset, COPY_LENGTH)?, self.nonce).is_none()
            {
                damaged.push(copy.offset);
            }
        }
        Ok(match damaged[..] {
            [] => None,
            [offset] => Some((offset, ONE_IS_DAMAGED)),
            _ => Some((START, BOTH_ARE_DAMAGED)),
        })
    }
}
