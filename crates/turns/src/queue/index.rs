//! `Index`: finds the entries of the queue that share a key with another one.
//!
//! Sets of a few single keys find each other by their hashes. A search compares all other sets one by one, from the
//! newest on. So a waiter on a busy key or a busy range finds its predecessor in one step.
//!
//! Each entry waits for one other entry, and the queue looks at it again only when that one changes. A turn
//! waits for its predecessor, so a step on a busy key visits two waiters, however many there are. Entries
//! with up to 32 single keys find each other by hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use crate::key_set::KeySet;
use crate::span::Span;

/// Hashing more keys would cost a large write more than it saves.
const HASHED_KEYS_MAX: usize = 32;

/// The keys of an entry.
#[derive(Debug)]
pub(super) struct Keys {
    pub(super) set: KeySet,
    /// `None` if the set has a range, or many keys.
    hashes: Option<Vec<u64>>,
}

impl Keys {
    pub(super) fn new(mut set: KeySet) -> Arc<Self> {
        set.sort();
        let hashes = if set.is_unknown { None } else { hashes_of(&set) };
        Arc::new(Self { set, hashes })
    }
}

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

/// Entries by their numbers.
#[derive(Debug, Default)]
pub(super) struct Index {
    hashed: BTreeMap<u64, Arc<Keys>>,
    unhashed: BTreeMap<u64, Arc<Keys>>,
    /// The hash of each key in `hashed`, and the number of its entry.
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

    /// The newest entry that shares one of `keys`, and that `counts`.
    pub(super) fn find(&self, keys: &Keys, counts: impl Fn(u64) -> bool) -> Option<u64> {
        self.find_before(u64::MAX, keys, counts)
    }

    /// The newest entry with a number below `end` that shares one of `keys`, and that `counts`.
    pub(super) fn find_before(&self, end: u64, keys: &Keys, counts: impl Fn(u64) -> bool) -> Option<u64> {
        let is_match = |number: u64, other: &Keys| {
            #[cfg(test)]
            super::tests::count_comparison();
            other.set.overlaps(&keys.set) && counts(number)
        };
        let scan = |entries: &BTreeMap<u64, Arc<Keys>>, start: Option<u64>| {
            let mut candidates = entries.range(start.unwrap_or(0)..end);
            candidates.rfind(|(number, other)| is_match(**number, other)).map(|(number, _)| *number)
        };
        let look_up = |hash: &u64| {
            let mut candidates = self.hashes.range((*hash, 0)..(*hash, end)).map(|(_, number)| *number);
            candidates.rfind(|number| is_match(*number, &self.hashed[number]))
        };
        // The second search only has to look at entries that are newer than the result of the first.
        let (found, others) = match &keys.hashes {
            Some(hashes) => (hashes.iter().filter_map(look_up).max(), &self.unhashed),
            None => (scan(&self.unhashed, None), &self.hashed),
        };
        scan(others, found).or(found)
    }
}
