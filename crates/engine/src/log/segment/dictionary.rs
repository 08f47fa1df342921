//! Loads the dictionary of a segment, and expands the values of the segment.
//!
//! Invariant: reads use a verified copy on the heap, so later damage of the file cannot change a value.

use super::Segment;
use crate::compression;
use crate::format::dictionary::{self, FRAME_LENGTH, START};
use crate::format::segment_header::SegmentKind;
use crate::value::Value;

impl Segment {
    /// The bytes that its dictionary takes on the disk; 0 if it has none.
    pub(crate) fn dictionary_bytes(&self) -> u64 {
        if self.kind == SegmentKind::Compacted && self.payload_length > 0 { FRAME_LENGTH } else { 0 }
    }

    /// `None` if it has no dictionary, or if both copies are damaged.
    #[inline]
    pub(crate) fn dictionary(&self) -> Option<&[u8]> {
        self.dictionary.get().map(|bytes| &**bytes).or_else(|| self.load_dictionary())
    }

    #[cold]
    fn load_dictionary(&self) -> Option<&[u8]> {
        let frame = self.dictionary_frame()?.to_vec();
        let bytes = dictionary::decode(&frame, self.nonce)?;
        Some(self.dictionary.get_or_init(|| bytes.into()))
    }

    /// Whether a copy of its dictionary is damaged in the file.
    pub(crate) fn has_damaged_dictionary(&self) -> bool {
        self.dictionary_bytes() > 0
            && self.dictionary_frame().is_some_and(|frame| dictionary::damage(frame, self.nonce).is_some())
    }

    fn dictionary_frame(&self) -> Option<&[u8]> {
        let map = self.kept_map().filter(|_| START + FRAME_LENGTH <= self.end())?;
        map.fetch(START, FRAME_LENGTH);
        map.slice(START, FRAME_LENGTH)
    }

    /// Expands a verified value that this segment has stored, or says why that is impossible.
    #[inline]
    pub(crate) fn expand(&self, stored: &[u8], alignment: u64) -> Result<Value, &'static str> {
        let dictionary = if compression::uses_dictionary(stored) {
            self.dictionary().ok_or("needs the dictionary of its segment, and both copies are damaged")?
        } else {
            &[]
        };
        compression::expand(stored, dictionary, alignment).ok_or("cannot be expanded")
    }
}
