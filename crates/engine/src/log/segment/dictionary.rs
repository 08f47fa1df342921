//! Loads the dictionary of a segment, and expands the values of the segment.
//!
//! Invariant: reads use a verified copy on the heap, so later damage of the file cannot change a value.

use super::Segment;
use crate::compression;
use crate::format::dictionary::{self, COPY_LENGTH, Placement, Position};
use crate::value::Value;

impl Segment {
    fn placement(&self) -> Option<Placement> {
        Placement::recorded(self.kind, self.payload_length)
    }

    /// The bytes that its dictionary takes on the disk; 0 if it has none.
    pub(crate) fn dictionary_bytes(&self) -> u64 {
        if self.placement().is_some() { dictionary::LENGTH } else { 0 }
    }

    /// `None` if it has no dictionary, or if both copies are damaged.
    #[inline]
    pub(crate) fn dictionary(&self) -> Option<&[u8]> {
        self.dictionary.get().map(|bytes| &**bytes).or_else(|| self.load_dictionary())
    }

    #[cold]
    fn load_dictionary(&self) -> Option<&[u8]> {
        // A repair without a catalog does not know the placement.
        let mut copies = Placement::ALL.into_iter().flat_map(|placement| placement.copies(self.end()));
        let bytes = copies.find_map(|copy| self.read_copy(copy))?;
        Some(self.dictionary.get_or_init(|| bytes))
    }

    /// Whether one more stretch of damage could destroy its dictionary, so that it should be rewritten.
    pub(crate) fn has_fragile_dictionary(&self) -> bool {
        self.placement().is_some_and(|placement| {
            placement == Placement::Adjacent
                || placement.copies(self.end()).into_iter().any(|copy| self.read_copy(copy).is_none())
        })
    }

    fn read_copy(&self, copy: Position) -> Option<Box<[u8]>> {
        if copy.offset + COPY_LENGTH > self.end() {
            return None;
        }
        let map = self.kept_map()?;
        map.fetch(copy.offset, COPY_LENGTH);
        let bytes = map.slice(copy.offset, COPY_LENGTH)?.to_vec();
        copy.decode(&bytes, self.nonce).map(Box::from)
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
