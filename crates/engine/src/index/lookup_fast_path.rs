//! The fast path of lookups: finds the newest entry of a key in the common case. Commits use it, and gets
//! take their candidates from it.
//!
//! The hash index stores no keys. A candidate is an entry whose slot matches a few bits of the hash. So
//! [`Index::newest_plain`] reads the slots, and then the entry of the first candidate, whose key it compares.
//!
//! Most of a lookup is these two cache misses. So a batch first calls `begin` for many keys, and then
//! `prefetch_entry`, and the waits overlap.
//!
//! A hash that too many keys share leaves the hash index for a collision bucket. So a miss in the hash index
//! means "absent" only if the hash certainly has no bucket.
//!
//! A caller that reads the entry itself asks for a candidate:
//!
//! | function | returns | serves a caller that |
//! | --- | --- | --- |
//! | `first_candidate` | the first candidate | compares the key |
//! | `first_candidate_in_memory` | the same, or gives up | is the short path of reads |
//! | `candidate_after_others` | the first that may have the key | could not use the first candidate |
//! | `only_candidate` | a candidate that has no rival | has only a hash, and no key to compare |
//! | `only_candidate_in_memory` | the same, or gives up | is the short path of reads |
//!
//! Invariant: every answer of the fast path is correct. It leaves uncertain cases to [`Index::see_newest`]:
//! damage, long values, hash-only entries, a split of the page in progress, and collision buckets.

use super::entries::{Entries, Entry, LogReader};
use super::hash::{PendingProbe, Probe};
use super::state::Index;
use crate::format::address::Address;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;

/// The result of the fast path.
#[derive(Debug)]
pub(crate) enum Newest<'l> {
    /// The newest entry. It is *plain*: a tombstone, or a value that is stored in one piece.
    Plain(Address, Entry<'l>),
    /// The key has no entry, and there is no hash-only entry under its hash.
    Absent,
    /// The caller must use [`Index::see_newest`].
    Unsure,
}

/// A key and its keyspace, apart. Building the full key would need an allocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserKey<'k> {
    pub(crate) keyspace: Keyspace,
    pub(crate) key: &'k [u8],
}

impl<'k> UserKey<'k> {
    /// Splits a full key of the index. Returns `None` for a space without the keys of users.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn of_full(space: Space, full: &'k [u8]) -> Option<Self> {
        match space {
            Space::Keys => Some(Self { keyspace: Keyspace::OWN, key: full }),
            Space::Named => {
                Some(Self { keyspace: Keyspace::of_full(full), key: full.get(Keyspace::BYTES..)? })
            }
            Space::Hashes | Space::NamedHashes | Space::System => None,
        }
    }

    /// Whether `entry` has this key, in this keyspace.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn matches(self, entry: &Entry<'_>) -> bool {
        match UserKey::of_full(entry.space, entry.key) {
            Some(other) if self.keyspace == other.keyspace => are_equal(self.key, other.key),
            _ => {
                std::hint::cold_path();
                false
            }
        }
    }
}

/// Compares two keys. For the usual lengths it avoids a call of `memcmp`, which would cost more than the
/// comparison.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn are_equal(left: &[u8], right: &[u8]) -> bool {
    /// Compares the `N` bytes from `at` on.
    #[cfg_attr(optimized, inline(always))]
    fn agree<const N: usize>(left: &[u8], right: &[u8], at: usize) -> bool {
        left[at..at + N] == right[at..at + N]
    }

    // The first and the last `N` bytes together cover a key of `N` to `2 * N` bytes.
    match left.len() {
        length if length != right.len() => {
            std::hint::cold_path();
            false
        }
        length @ 8..=16 => agree::<8>(left, right, 0) && agree::<8>(left, right, length - 8),
        length @ 17..=32 => agree::<16>(left, right, 0) && agree::<16>(left, right, length - 16),
        length @ 33..=64 => agree::<32>(left, right, 0) & agree::<32>(left, right, length - 32),
        _ => {
            std::hint::cold_path();
            left == right
        }
    }
}

/// A lookup whose slots are being prefetched. The default belongs to no key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PendingLookup<'i> {
    hash: u64,
    started: Option<PendingProbe<'i>>,
}

impl<E: Entries> Index<E> {
    /// A log reader for many reads in a row.
    pub(crate) fn reader(&self) -> impl LogReader {
        self.entries.reader()
    }

    /// A log reader for a single read.
    #[inline]
    pub(crate) fn one_shot_reader(&self) -> impl LogReader {
        self.entries.one_shot_reader()
    }

    /// Looks up the newest entry of a user key on the fast path.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn newest_plain<'l>(
        &self,
        key: UserKey<'_>,
        hash: u64,
        reader: &'l impl LogReader,
    ) -> Newest<'l> {
        match self.first_candidate(hash) {
            // The candidate was the newest entry of its key when the probe found it.
            Probe::At(address) => {
                // Prefetch the rest of the entry, so that its cache misses overlap.
                reader.reach(address);
                match reader.plain(address) {
                    Some(entry) if key.matches(&entry) => Newest::Plain(address, entry),
                    _ => Newest::Unsure,
                }
            }
            Probe::Absent => Newest::Absent,
            Probe::Unsure => Newest::Unsure,
        }
    }

    /// The first candidate for a hash. It is the newest entry of some key, so the caller must compare the
    /// key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first_candidate(&self, hash: u64) -> Probe {
        match self.slots.first(hash) {
            Probe::Absent if self.buckets.may_have(hash) => Probe::Unsure,
            first => first,
        }
    }

    /// [`Self::first_candidate`] without a call. The result is unsure if the page is only in the checkpoint.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first_candidate_in_memory(&self, hash: u64) -> Probe {
        match self.slots.first_in_memory(hash) {
            Probe::Absent if self.buckets.may_have(hash) => Probe::Unsure,
            first => first,
        }
    }

    /// Whether an entry with a key may have this hash. Returns `false` if the hash has no entry, or only a
    /// hash-only entry. Only the leader of a group commit may ask, because no other thread adds a key while
    /// it leads.
    #[inline]
    pub(crate) fn may_have_key_with(&self, hash: u64) -> bool {
        if self.first_candidate(hash) == Probe::Absent {
            return false;
        }
        let Probe::At(address) = self.only_candidate(hash) else { return true };
        let is_hash_only = |entry: &Entry<'_>| {
            matches!(entry.space, Space::Hashes | Space::NamedHashes) && entry.hash() == hash
        };
        self.entries.show(address, is_hash_only) != Some(true)
    }

    /// Prefetches the cache line of slots in which the search for a hash begins.
    #[inline]
    pub(crate) fn begin(&self, hash: u64) -> PendingLookup<'_> {
        PendingLookup { hash, started: Some(self.slots.start_ahead(hash)) }
    }

    /// [`Self::first_candidate`] for a lookup that has begun. Prefetches the entry of the candidate.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch_entry(&self, pending: &PendingLookup<'_>, reader: &mut impl LogReader) -> Probe {
        match pending.started.map_or(Probe::Unsure, |started| self.slots.first_from(&started)) {
            Probe::At(address) => {
                reader.fetch(address);
                Probe::At(address)
            }
            Probe::Absent if !self.buckets.may_have(pending.hash) => Probe::Absent,
            Probe::Absent | Probe::Unsure => Probe::Unsure,
        }
    }

    /// The only entry that may have this hash. The result is unsure if there are several.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn only_candidate(&self, hash: u64) -> Probe {
        match self.only_candidate_in_memory(hash) {
            Probe::Unsure => self.only_of_all_candidates(hash),
            only => only,
        }
    }

    /// [`Self::only_candidate`] without a call, and so without a read of the log.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn only_candidate_in_memory(&self, hash: u64) -> Probe {
        let only = self.slots.only_in_memory(hash);
        // The other keys of the hash may have moved into a collision bucket.
        if self.buckets.may_have(hash) { Probe::Unsure } else { only }
    }

    #[inline(never)]
    fn only_of_all_candidates(&self, hash: u64) -> Probe {
        let mut count = 0;
        let mut last = None;
        self.slots.candidates(hash, |address| {
            count += 1;
            last = Some(address);
        });
        let only = if count > 1 { self.only_among_several(hash) } else { last };
        match only {
            _ if self.buckets.may_have(hash) => Probe::Unsure,
            Some(address) => Probe::At(address),
            None if count == 0 => Probe::Absent,
            None => Probe::Unsure,
        }
    }

    /// Reads the candidates of a hash, and rules out those that have another hash. Returns the remaining
    /// candidate, if exactly one remains.
    #[inline(never)]
    fn only_among_several(&self, hash: u64) -> Option<Address> {
        let mut count = 0;
        let mut last = None;
        self.slots.candidates(hash, |address| {
            let has_other_hash =
                self.entries.show(address, |entry| !entry.is_damaged && entry.hash() != hash);
            if has_other_hash != Some(true) {
                count += 1;
                last = Some(address);
            }
        });
        if count == 1 { last } else { None }
    }

    /// Repeats a lookup whose first candidate may belong to another key, which happens in less than one lookup
    /// in a hundred. Returns the first candidate that is not known to belong to another key.
    #[cold]
    pub(crate) fn candidate_after_others(&self, key: UserKey<'_>, hash: u64) -> Probe {
        let reader = self.one_shot_reader();
        let hash_of_another = |address| {
            let entry = reader.plain(address)?;
            if key.matches(&entry) { None } else { Some(entry.hash()) }
        };
        match self.slots.first_after_others(hash, hash_of_another) {
            Probe::Absent if self.buckets.may_have(hash) => Probe::Unsure,
            candidate => candidate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::are_equal;

    #[test]
    fn keys_of_any_length_differ_by_any_byte() {
        // These lengths reach every arm of `are_equal`.
        for length in 1..70 {
            let key = vec![1; length];
            assert!(are_equal(&key, &key.clone()));
            assert!(!are_equal(&key, &key[1..]));
            for at in 0..length {
                let mut other = key.clone();
                other[at] = 2;
                assert!(!are_equal(&key, &other), "byte {at} of {length}");
            }
        }
    }
}
