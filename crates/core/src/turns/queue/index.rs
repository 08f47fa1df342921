//! `Index`: finds the entries of the queue that share a key with a given set of keys.
//!
//! The rules of the queue search an index for the entry that another entry must wait for.
//!
//! An entry with up to 32 single keys is *hashed*: the index has the hash of each of its keys. Any other
//! entry is *unhashed*. If the given keys are hashed too, a search looks the hashed entries up by hash. In
//! all other cases it compares the entries one by one, from the newest on. So a waiter on a busy key or a
//! busy range finds its predecessor in one step, however long the queue is.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::Arc;

use crate::turns::key_set::KeySet;
use crate::turns::span::Span;

/// Hashing more keys would cost a large write more than it saves.
const HASHED_KEYS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Keys {
    pub(super) set: KeySet,
    /// The hash of each key. `None` if the set is unknown, or has a range or too many keys.
    hashes: Option<Vec<u64>>,
}

impl Keys {
    pub(super) fn new(mut set: KeySet) -> Arc<Self> {
        set.sort();
        let hashes = if set.is_unknown { None } else { hashes_of(&set) };
        Arc::new(Self { set, hashes })
    }
}

/// Hashes each key with its namespace. `None` if the set has a range, or more than `HASHED_KEYS_MAX` keys.
fn hashes_of(set: &KeySet) -> Option<Vec<u64>> {
    let mut hashes = Vec::new();
    for (namespace, spans) in set.namespaces() {
        for Span { start, end } in spans {
            if hashes.len() == HASHED_KEYS_MAX || !start.has_one_key_until(end) {
                return None;
            }
            hashes.push(BuildHasherDefault::<DefaultHasher>::new().hash_one((namespace, start.key())));
        }
    }
    Some(hashes)
}

/// The keys of some entries, by the numbers of those entries.
#[derive(Debug, Default)]
pub(super) struct Index {
    hashed: BTreeMap<u64, Arc<Keys>>,
    unhashed: BTreeMap<u64, Arc<Keys>>,
    /// Pairs of a key's hash and its entry's number, for every key in `hashed`.
    hashes: BTreeSet<(u64, u64)>,
}

impl Index {
    pub(super) fn insert(&mut self, number: u64, keys: Arc<Keys>) {
        if let Some(hashes) = &keys.hashes {
            self.hashes.extend(hashes.iter().map(|hash| (*hash, number)));
            self.hashed.insert(number, keys);
        } else {
            self.unhashed.insert(number, keys);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.unhashed.remove(&number);
        let Some(keys) = self.hashed.remove(&number) else { return };
        for hash in keys.hashes.iter().flatten() {
            self.hashes.remove(&(*hash, number));
        }
    }

    /// The number of the newest entry that shares one of `keys`, and whose number `is_eligible` accepts.
    pub(super) fn find(&self, keys: &Keys, is_eligible: impl Fn(u64) -> bool) -> Option<u64> {
        self.find_before(u64::MAX, keys, is_eligible)
    }

    /// Searches like [`Index::find`], but only among the entries with a number below `end`.
    pub(super) fn find_before(
        &self,
        end: u64,
        keys: &Keys,
        is_eligible: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let is_match = |number: u64, candidate: &Keys| {
            #[cfg(test)]
            super::tests::count_comparison();
            candidate.set.overlaps(&keys.set) && is_eligible(number)
        };
        // Search one of the two maps.
        let (first_match, other_map) = match &keys.hashes {
            Some(hashes) => {
                let matches = hashes.iter().filter_map(|hash| self.find_by_hash(*hash, end, is_match));
                (matches.max(), &self.unhashed)
            }
            None => (find_by_scan(&self.unhashed, 0..end, is_match), &self.hashed),
        };
        // In the other map, only the entries that are newer than the first match can change the result.
        let start = first_match.unwrap_or(0);
        find_by_scan(other_map, start..end, is_match).or(first_match)
    }

    /// The newest hashed entry below `end` that has a key with `hash`, and that `is_match` accepts.
    fn find_by_hash(&self, hash: u64, end: u64, is_match: impl Fn(u64, &Keys) -> bool) -> Option<u64> {
        let mut candidates = self.hashes.range((hash, 0)..(hash, end)).map(|(_, number)| *number);
        candidates.rfind(|number| is_match(*number, &self.hashed[number]))
    }
}

/// The newest of `entries` that has a number in `numbers`, and that `is_match` accepts.
fn find_by_scan(
    entries: &BTreeMap<u64, Arc<Keys>>,
    numbers: Range<u64>,
    is_match: impl Fn(u64, &Keys) -> bool,
) -> Option<u64> {
    let found = entries.range(numbers).rfind(|(number, keys)| is_match(**number, keys));
    found.map(|(number, _)| *number)
}
