//! Reads the keys that a run has cut, from the log.
//!
//! Invariant: the index reads a key only to order it against a key with the same stored part.

use std::cmp::Ordering;
use std::ops::Range;

use super::fences::partition;
use super::pointer::versions;
use super::sorted_run::Run;
use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::Entries;

/// Why the key at an address is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The segment was removed: the entry was moved, or no view needs it.
    Gone,
    /// The entry is unreadable: the version exists, but its key is unknown.
    Damaged,
}

/// Reads the keys of entries by their addresses.
pub(crate) trait Keys {
    /// The key of an entry. A moved entry is readable at its new address before the runs learn that address. It
    /// stays readable at its old address until all live entries of its segment are relocated.
    fn key(&self, address: Address) -> Result<Vec<u8>, Missing>;

    /// The allocator of large arrays.
    fn scratch(&self) -> &Scratch {
        Scratch::unbounded()
    }
}

/// Reads the keys of one space from the log.
#[derive(Debug)]
pub(crate) struct SpaceKeys<'a, E> {
    pub(crate) entries: &'a E,
    pub(crate) space: Space,
}

impl<E: Entries> Keys for SpaceKeys<'_, E> {
    fn key(&self, address: Address) -> Result<Vec<u8>, Missing> {
        let shown = self.entries.show(address, |entry| {
            if entry.is_damaged {
                return Err(Missing::Damaged);
            }
            debug_assert!(entry.space == self.space, "{address:?} belongs to another space");
            Ok(entry.key.to_vec())
        });
        shown.unwrap_or(Err(Missing::Gone))
    }

    fn scratch(&self) -> &Scratch {
        self.entries.scratch()
    }
}

impl Run {
    fn versions(&self, record: usize) -> Range<usize> {
        versions(record, &(0..self.len()), |record| self.pointer(record))
    }

    /// The key of a record, from its own entry or from another version.
    pub(crate) fn long_key(&self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        let unless_gone = |address| Some(keys.key(address)).filter(|key| *key != Err(Missing::Gone));
        if let Some(Ok(key)) = self.follow(record, unless_gone) {
            return Ok(key);
        }
        let mut missing = Missing::Gone;
        for key in self.versions(record).filter_map(|other| self.follow(other, unless_gone)) {
            match key {
                Ok(key) => return Ok(key),
                Err(cause) => missing = cause,
            }
        }
        Err(missing)
    }

    /// The records of `key` among those with its stored part. If there are none, the error has the unreadable
    /// records at its position, which may have that key or lie on either side of it.
    #[cold]
    pub(super) fn search_long(
        &self,
        key: &[u8],
        among: Range<usize>,
        keys: &dyn Keys,
    ) -> Result<Range<usize>, Range<usize>> {
        let next_readable = |mut record| {
            while record < among.end {
                match self.long_key(record, keys) {
                    Ok(found) => return (record, found.as_slice().cmp(key)),
                    Err(_) => record = self.versions(record).end,
                }
            }
            (among.end, Ordering::Greater)
        };
        let start = partition(among.clone(), |record| next_readable(record).1.is_lt());
        match next_readable(start) {
            (record, Ordering::Equal) => Ok(self.versions(record)),
            (end, _) => Err(start..end),
        }
    }
}
