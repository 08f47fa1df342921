//! Reads long keys from the log, and searches among them.
//!
//! A run has only the stored part of a key, so a record takes at most about 140 bytes. To order two long keys
//! with the same stored part, the index reads them from their entries in the log. That is slow in a store
//! that exceeds the memory.
//!
//! Such a key is *unreadable* if none of its versions in the run can be read. There are two causes:
//!
//! - The key is *gone*: compaction has removed its entries. The run remembers stretches of gone keys, so that
//!   a search passes them in one step.
//! - The key is *damaged*. A merge that needs the key fails, and its run is never merged again. A scan
//!   reports each row that the key could hide.
//!
//! Invariant: the index reads a key only to order it against a key with the same stored part, or to find the
//! ends of a stretch of gone keys.

use std::cmp::Ordering;
use std::ops::Range;

use super::front_coding::{KeyDecoder, is_long};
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
    /// The key of an entry. A moved entry is readable at its new address before the runs learn that address.
    /// It stays readable at its old address until all live entries of its segment are relocated.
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
    /// The whole key of a record, from its own entry or from the entry of another version.
    pub(crate) fn long_key(&self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        if let Ok(key) = self.key_in_entry(record, keys) {
            return Ok(key);
        }
        #[cfg(any(test, feature = "sim"))]
        crate::env::sim::steps::count();
        if self.gone_keys.around(record).is_some() {
            return Err(Missing::Gone);
        }
        // The key is gone only if the entries of all its versions are gone.
        let mut cause = Missing::Gone;
        for version in self.all_versions(record) {
            match self.key_in_entry(version, keys) {
                Ok(key) => return Ok(key),
                Err(Missing::Damaged) => cause = Missing::Damaged,
                Err(Missing::Gone) => {}
            }
        }
        Err(cause)
    }

    /// The key in the entry of one record. If compaction moves the entry meanwhile, this reads it at its new
    /// address.
    fn key_in_entry(&self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        let read_unless_gone = |address| match keys.key(address) {
            Err(Missing::Gone) => None,
            key_or_damaged => Some(key_or_damaged),
        };
        self.follow(record, read_unless_gone).unwrap_or(Err(Missing::Gone))
    }

    /// The stretch of adjacent gone keys around a record. Returns `None` if the key of `record` is not a gone
    /// long key.
    ///
    /// No search can order gone keys, so each search would have to pass them all. The run therefore remembers
    /// them. That is safe for a run that readers can see: compaction gives it a new address only while the
    /// old entry still exists, so a gone key never becomes readable again. The output of a merge gets its new
    /// addresses later, just before readers see it, and the merge then clears this cache.
    #[cold]
    pub(crate) fn gone_around(&self, record: usize, keys: &dyn Keys) -> Option<Range<usize>> {
        if let Some(cached) = self.gone_keys.around(record) {
            return Some(cached);
        }
        let mut decoder = KeyDecoder::default();
        // If the key of a record is gone: the cached stretch around it, or else the versions of that key.
        let mut gone_at = |record| {
            decoder.decode(&self.keys, record);
            let is_gone = is_long(decoder.key()) && self.long_key(record, keys) == Err(Missing::Gone);
            if !is_gone {
                return None;
            }
            Some(self.gone_keys.around(record).unwrap_or_else(|| self.all_versions(record)))
        };
        let mut gone = gone_at(record)?;
        // Extend the stretch in both directions.
        while gone.start > 0
            && let Some(before) = gone_at(gone.start - 1)
        {
            gone.start = before.start;
        }
        while gone.end < self.len()
            && let Some(after) = gone_at(gone.end)
        {
            gone.end = after.end;
        }
        self.gone_keys.insert(gone.clone());
        Some(gone)
    }

    /// The damaged records in a range of unreadable records, such as the error of [`Self::search_long`]. The
    /// other records there are gone.
    pub(crate) fn damaged_among(&self, mut unreadable: Range<usize>, keys: &dyn Keys) -> Vec<usize> {
        let mut damaged = Vec::new();
        while let Some(record) = unreadable.next() {
            if let Some(gone) = self.gone_around(record, keys) {
                unreadable.start = gone.end;
            } else if self.long_key(record, keys) == Err(Missing::Damaged) {
                damaged.push(record);
            }
        }
        damaged
    }

    /// Finds the records of the long `key` by binary search. `among` has the records with the same stored
    /// part.
    ///
    /// # Errors
    ///
    /// If no readable record has the key. The error has the unreadable records at the position of the key,
    /// often none. They may have that key, or lie on either side of it.
    #[cold]
    pub(super) fn search_long(
        &self,
        key: &[u8],
        among: Range<usize>,
        keys: &dyn Keys,
    ) -> Result<Range<usize>, Range<usize>> {
        let Range { mut start, mut end } = among;
        while start < end {
            let middle = start.midpoint(end);
            let (readable, order) = self.compare_first_readable(middle..among.end, key, keys);
            if order == Ordering::Less {
                start = readable + 1;
            } else if readable == middle {
                end = middle;
            } else {
                // The key in the middle is unreadable. If it is gone, this probe rules out its whole stretch.
                end = self.gone_keys.around(middle).map_or(middle, |gone| gone.start);
            }
        }
        let (readable, order) = self.compare_first_readable(start..among.end, key, keys);
        if order == Ordering::Equal { Ok(self.all_versions(readable)) } else { Err(start..readable) }
    }

    /// The first of `records` whose key is readable, and how that key compares with `key`. If there is none,
    /// returns the end of `records`, which counts as greater.
    fn compare_first_readable(
        &self,
        records: Range<usize>,
        key: &[u8],
        keys: &dyn Keys,
    ) -> (usize, Ordering) {
        let mut record = records.start;
        while record < records.end {
            if let Ok(found) = self.long_key(record, keys) {
                return (record, found.as_slice().cmp(key));
            }
            let unreadable = self.gone_around(record, keys).unwrap_or_else(|| self.all_versions(record));
            record = unreadable.end;
        }
        (records.end, Ordering::Greater)
    }
}
