//! The fast path of lookups: finds the newest entry of a key in the common case.
//!
//! Invariant: every answer of the fast path is correct. It leaves uncertain cases to [`Index::see_newest`]:
//! damage, entries with flags, a split in progress, and collision buckets.

use super::entries::{Entries, Entry, Look};
use super::hash::{First, Started};
use super::state::Index;
use crate::format::address::Address;
use crate::format::keyspace::key_hash;

/// The result of the fast path.
#[derive(Debug)]
pub(crate) enum Newest<'l> {
    /// The newest entry, a plain value.
    Plain(Address, Entry<'l>),
    /// The key has no entry.
    Absent,
    /// The caller must use [`Index::see_newest`].
    Unsure,
}

/// A lookup in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Begun<'i> {
    pub(crate) hash: u64,
    started: Option<Started<'i>>,
    first: First,
}

impl Default for Begun<'_> {
    /// A placeholder that belongs to no key.
    fn default() -> Self {
        Self { hash: 0, started: None, first: First::Unsure }
    }
}

impl<E: Entries> Index<E> {
    /// A log reader for many reads in a row.
    pub(crate) fn look(&self) -> impl Look {
        self.entries.look()
    }

    /// A log reader for a single read.
    #[inline]
    pub(crate) fn glance(&self) -> impl Look {
        self.entries.glance()
    }

    /// Looks up the newest entry of a user key on the fast path.
    #[inline(always)]
    pub(crate) fn newest_plain<'l>(&self, key: &[u8], hash: u64, look: &'l impl Look) -> Newest<'l> {
        self.newest_announced(key, hash, look, |_| ())
    }

    /// Like [`Self::newest_plain`], but calls `announce` with the address before it reads the entry.
    #[inline(always)]
    pub(crate) fn newest_announced<'l>(
        &self,
        key: &[u8],
        hash: u64,
        look: &'l impl Look,
        announce: impl FnOnce(Address),
    ) -> Newest<'l> {
        let first = self.slots.first(hash);
        if let First::At(address) = first {
            announce(address);
            look.reach(address);
        }
        self.plain_at(first, key, hash, look)
    }

    /// The first of three steps of [`Self::newest_plain`]: prefetches the slot. A batch runs each step for
    /// many keys before the next step, so that their cache misses overlap.
    #[inline]
    pub(crate) fn begin(&self, hash: u64) -> Begun<'_> {
        Begun { hash, started: Some(self.slots.start_ahead(hash)), first: First::Unsure }
    }

    /// The second step: prefetches the entry.
    #[inline]
    pub(crate) fn go_on(&self, begun: &mut Begun<'_>, look: &mut impl Look) {
        begun.first = begun.started.map_or(First::Unsure, |started| self.slots.first_from(&started));
        if let First::At(address) = begun.first {
            look.fetch(address);
        }
    }

    /// The third step: compares the key.
    #[inline(always)]
    pub(crate) fn finish<'l>(&self, begun: &Begun<'_>, key: &[u8], look: &'l impl Look) -> Newest<'l> {
        self.plain_at(begun.first, key, begun.hash, look)
    }

    #[inline(always)]
    fn plain_at<'l>(&self, first: First, key: &[u8], hash: u64, look: &'l impl Look) -> Newest<'l> {
        match first {
            // It was the newest entry of its key when it was found.
            First::At(address) => match look.plain(address) {
                Some(entry) if entry.key == key => Newest::Plain(address, entry),
                Some(_) => self.plain_behind_others(key, hash, look),
                None => Newest::Unsure,
            },
            // Otherwise the key may be in a collision bucket.
            First::Nowhere if !self.crowds.are_there() => Newest::Absent,
            First::Nowhere | First::Unsure => Newest::Unsure,
        }
    }

    /// Continues a lookup whose first candidate belongs to another key, about one lookup in seventy.
    #[inline(never)]
    fn plain_behind_others<'l>(&self, key: &[u8], hash: u64, look: &'l impl Look) -> Newest<'l> {
        let hash_of_another = |address| {
            let other = look.plain(address).filter(|entry| entry.key != key)?;
            Some(key_hash(other.key))
        };
        match self.slots.first_behind_others(hash, hash_of_another) {
            First::At(address) => match look.plain(address) {
                Some(entry) if entry.key == key => Newest::Plain(address, entry),
                _ => Newest::Unsure,
            },
            First::Nowhere if !self.crowds.are_there() => Newest::Absent,
            First::Nowhere | First::Unsure => Newest::Unsure,
        }
    }
}
