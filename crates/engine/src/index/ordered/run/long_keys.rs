//! Reads the keys that a run has cut, from the log.
//!
//! A run stores 127 bytes of a key, so a record takes at most about 140. The index reads keys from the log if
//! they agree in these bytes, which is slow in a store beyond the memory. If such a key is damaged, its run
//! is never merged again, and a range reports each row that it could hide.
//!
//! Invariant: the index reads a key only to order it against a key with the same stored part, or to find the ends of a
//! stretch of dead keys.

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
    /// The key of a record, from its own entry or from another version.
    pub(crate) fn long_key(&self, record: usize, keys: &dyn Keys) -> Result<Vec<u8>, Missing> {
        let unless_gone = |address| Some(keys.key(address)).filter(|key| *key != Err(Missing::Gone));
        if let Some(Ok(key)) = self.follow(record, unless_gone) {
            return Ok(key);
        }
        #[cfg(any(test, feature = "sim"))]
        crate::env::sim::steps::count();
        if self.gone_keys.around(record).is_some() {
            return Err(Missing::Gone);
        }
        let mut missing = Missing::Gone;
        for key in self.all_versions(record).filter_map(|other| self.follow(other, unless_gone)) {
            match key {
                Ok(key) => return Ok(key),
                Err(cause) => missing = cause,
            }
        }
        Err(missing)
    }

    /// The stretch of adjacent long keys around a record whose entries are all gone. Returns `None` if the key of
    /// `record` is not such a key.
    ///
    /// No search can order such keys, so each search would have to pass them all. The run therefore remembers them.
    /// They stay gone, because a published run gets a relocation while the old entry exists, or never.
    #[cold]
    pub(crate) fn gone_around(&self, record: usize, keys: &dyn Keys) -> Option<Range<usize>> {
        if let Some(known) = self.gone_keys.around(record) {
            return Some(known);
        }
        let mut decoder = KeyDecoder::default();
        let mut gone_at = |record| {
            decoder.decode(&self.keys, record);
            let is_gone = is_long(decoder.key()) && self.long_key(record, keys) == Err(Missing::Gone);
            if !is_gone {
                return None;
            }
            Some(self.gone_keys.around(record).unwrap_or_else(|| self.all_versions(record)))
        };
        let mut gone = gone_at(record)?;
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

    /// The damaged records among the unreadable ones that [`Self::search_long`] has returned.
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

    /// The records of `key` among those with its stored part. If there are none, the error has the unreadable
    /// records at its position, which may have that key or lie on either side of it.
    #[cold]
    pub(super) fn search_long(
        &self,
        key: &[u8],
        among: Range<usize>,
        keys: &dyn Keys,
    ) -> Result<Range<usize>, Range<usize>> {
        // The first readable record from this record on, and how its key compares with `key`.
        let next_readable = |mut record| {
            while record < among.end {
                match self.long_key(record, keys) {
                    Ok(found) => return (record, found.as_slice().cmp(key)),
                    Err(_) => {
                        let unreadable =
                            self.gone_around(record, keys).unwrap_or_else(|| self.all_versions(record));
                        record = unreadable.end;
                    }
                }
            }
            (among.end, Ordering::Greater)
        };
        // A binary search in which one probe rules out a whole stretch of gone keys.
        let Range { mut start, mut end } = among;
        while start < end {
            let middle = start.midpoint(end);
            match next_readable(middle) {
                (record, Ordering::Less) => start = record + 1,
                (record, _) if record == middle => end = middle,
                _ => end = self.gone_keys.around(middle).map_or(middle, |gone| gone.start),
            }
        }
        match next_readable(start) {
            (record, Ordering::Equal) => Ok(self.all_versions(record)),
            (end, _) => Err(start..end),
        }
    }
}
