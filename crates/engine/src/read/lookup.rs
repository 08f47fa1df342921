//! The general path of point reads: from a key or a hash to the version that a view sees, and to its value.
//! `get.rs` falls back on it when it cannot answer from the newest entry.
//!
//! A read has two steps:
//!
//! 1. The lookup asks the index for the version of a [`Target`] that the view sees, and returns a [`Hit`].
//! 2. The read fetches the value or the metadata of that hit from its segment.
//!
//! This file also finds the newest live entry of a whole keyspace.
//!
//! Invariant: if a compaction moves the entry between the lookup and the read, both are repeated.

use std::ops::ControlFlow;

use super::entry::EntryInfo;
use super::unpinned::{look_up_unpinned, read_unmoved};
use crate::error::Result;
use crate::format::address::Address;
use crate::format::entry::Subject;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::index::{IndexKey, KeyBuffer, Version, View};
use crate::log::frame_entry::OwnedSubject;
use crate::log::frame_reader::FrameReader;
use crate::log::payload::PayloadRef;
use crate::numbers::Sequence;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// The search for the newest entry reads at most this many commits, and then searches the index. The limit
/// bounds the cost if the recent commits belong to other keyspaces or only delete.
const RECENT_COMMITS_MAX: usize = 1024;

/// The target of a point read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target<'a> {
    /// The entry with this key.
    Key(&'a [u8]),
    /// The entry with this key or the hash-only entry under its hash, whichever is newer.
    KeyOrHash(&'a [u8]),
    /// The newest entry with this key hash.
    Hash(u64),
}

impl Target<'_> {
    /// Passes the target to `call` in a function that is cold and never inlined.
    ///
    /// Only the field of the target crosses that call, and the target is built again behind it. If the call
    /// took the target itself, the compiler would keep the target in memory on the fast path too.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn cold_call<T>(self, call: impl FnOnce(Self) -> T) -> T {
        #[cold]
        #[inline(never)]
        fn outlined<A, T>(argument: A, call: impl FnOnce(A) -> T) -> T {
            call(argument)
        }
        match self {
            Self::Key(key) => outlined(key, move |key| call(Self::Key(key))),
            Self::KeyOrHash(key) => outlined(key, move |key| call(Self::KeyOrHash(key))),
            Self::Hash(hash) => outlined(hash, move |hash| call(Self::Hash(hash))),
        }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn hash(self) -> u64 {
        match self {
            Self::Key(key) | Self::KeyOrHash(key) => key_hash(key),
            Self::Hash(hash) => hash,
        }
    }
}

/// An entry that the index found, with its key or hash.
#[derive(Debug)]
pub(crate) struct Hit {
    pub(crate) version: Version,
    pub(crate) subject: OwnedSubject,
    /// The hash of its key, or the hash that it was stored under.
    pub(crate) hash: u64,
}

/// The result of the search for a live entry in one commit.
enum CommitSearch {
    Found(Hit),
    NoLiveEntry,
    /// Compaction, pruning or damage has left no frame to read.
    NoFrame,
}

impl StoreState {
    /// The live entry of `target` in `view`. The caller must have pinned the view, or else check afterwards
    /// that none of its versions was dropped.
    pub(crate) fn look_up(&self, keyspace: Keyspace, target: Target<'_>, view: View) -> Option<Hit> {
        if !self.namespaces.is_visible(keyspace, view) {
            return None;
        }
        match target {
            Target::Key(key) => {
                let full = keyspace.full(key);
                let hash = key_hash(key);
                let version = self.index.find(keyspace.keys(), &full, keyspace.mixed(hash), view)?;
                Some(Hit { version, subject: keyspace.keys().owned_subject(&full), hash })
            }
            Target::KeyOrHash(key) => {
                let hash = key_hash(key);
                // `space` says whether the index found the entry of the key, or a hash-only entry.
                let (space, version) = self.index.find_key_or_hash(keyspace, key, view)?;
                let subject = if space == keyspace.keys() {
                    space.owned_subject(&keyspace.full(key))
                } else {
                    space.owned_subject(&keyspace.hash_key(hash))
                };
                Some(Hit { version, subject, hash })
            }
            Target::Hash(hash) => {
                let (space, key, version) = self.index.newest_with_hash_in(keyspace, hash, view)?;
                Some(Hit { version, subject: space.owned_subject(&key), hash })
            }
        }
    }

    /// Looks up a target in the current view without pinning that view, so versions that it sees may be
    /// dropped meanwhile.
    ///
    /// Older versions are dropped first, so a version that is found for a key is the right one. But "absent",
    /// and the choice among several entries with one hash, are valid only if nothing that the view sees was
    /// dropped. In these cases the lookup is repeated if the oldest snapshot has passed the view.
    pub(crate) fn look_up_now(&self, keyspace: Keyspace, target: Target<'_>) -> Option<Hit> {
        let is_hit_final = matches!(target, Target::Key(_));
        look_up_unpinned(
            || self.view(),
            |view| self.look_up(keyspace, target, view),
            |_hit| is_hit_final,
            || self.index.oldest_snapshot(),
        )
    }

    /// Looks up and reads, and repeats both if compaction has moved the entry in between.
    pub(crate) fn read_with_retry<T>(
        &self,
        look_up: impl Fn() -> Result<Option<Hit>>,
        read: impl Fn(&Hit) -> Result<T>,
    ) -> Result<Option<T>> {
        self.lifecycle.check_open()?;
        let result = read_unmoved(look_up, |hit| self.try_read(hit, &read), &read);
        // A close may have released the index and the segments meanwhile, or the lookup may have found that a
        // part of the index is lost. The result is then meaningless.
        self.lifecycle.check_open().and(result)
    }

    /// Calls `read`, and returns its result as `Break`. Returns `Continue` if the caller must look the entry
    /// up again: `read` has failed because compaction has moved the entry since the lookup.
    pub(crate) fn try_read<T>(&self, hit: &Hit, read: impl Fn(&Hit) -> Result<T>) -> ControlFlow<Result<T>> {
        match read(hit) {
            Err(_) if self.segment_of(&hit.version).is_none() => ControlFlow::Continue(()),
            result => ControlFlow::Break(result),
        }
    }

    pub(crate) fn payload_of(&self, hit: &Hit) -> Result<PayloadRef> {
        self.payload_at(&hit.version, &hit.subject)
    }

    pub(crate) fn value_of(&self, hit: &Hit) -> Result<Value> {
        self.payload_of(hit)?.value()
    }

    /// The value of a key in a pinned view, and the commit that has written it.
    pub(crate) fn value_and_commit(
        &self,
        keyspace: Keyspace,
        key: &[u8],
        view: View,
    ) -> Result<Option<(Value, Sequence)>> {
        let look_up = || Ok(self.look_up(keyspace, Target::Key(key), view));
        self.read_with_retry(look_up, |hit| Ok((self.value_of(hit)?, self.sequence_of(&hit.version))))
    }

    pub(crate) fn info_of(&self, hit: &Hit) -> Result<EntryInfo> {
        self.info_at(&hit.version, &hit.subject, hit.hash)
    }

    /// The live entry of a keyspace with the highest sequence. If its commit wrote several, the last of them.
    pub(crate) fn newest_hit(&self, keyspace: Keyspace, view: View) -> Result<Option<Hit>> {
        if !self.namespaces.is_visible(keyspace, view) {
            return Ok(None);
        }
        // The commits are searched backwards, because the last one nearly always has a live entry.
        let mut sequence = view.sequence;
        for _ in 0..RECENT_COMMITS_MAX {
            if sequence.0 == 0 {
                break;
            }
            match self.last_live_entry_of(sequence, keyspace, view)? {
                CommitSearch::Found(hit) => return Ok(Some(hit)),
                CommitSearch::NoLiveEntry => sequence = Sequence(sequence.0 - 1),
                CommitSearch::NoFrame => break,
            }
        }
        // The recent commits gave no answer, so the index must be searched.
        let Some((space, key, version)) = self.index.newest_live_in(keyspace, view) else { return Ok(None) };
        // `mixed` converts the hash that the index uses back into the hash of the key.
        let hash = keyspace.mixed(space.hash(&key));
        Ok(Some(Hit { version, subject: space.owned_subject(&key), hash }))
    }

    /// Searches the frame of `commit` for its last entry that belongs to `keyspace` and is live in `view`.
    fn last_live_entry_of(&self, commit: Sequence, keyspace: Keyspace, view: View) -> Result<CommitSearch> {
        let Ok(Some(location)) = self.find_commit(commit, None) else { return Ok(CommitSearch::NoFrame) };
        let Some(segment) = self.log.segments.get(location.segment) else { return Ok(CommitSearch::NoFrame) };
        let alignment = self.log.identity.alignment.bytes();
        let map = segment.map()?;
        let mut frames = FrameReader::up_to(&segment, &map, alignment, segment.end());
        if location.check(&segment, alignment).is_err() {
            return Ok(CommitSearch::NoFrame);
        }
        let mut outcome = CommitSearch::NoLiveEntry;
        let read = frames.entries(location.offset, &location.header, &mut |entry_header, layout| {
            let address = segment.address(layout.start);
            if let Some(hit) = self.hit_if_live(entry_header.subject, address, keyspace, view) {
                outcome = CommitSearch::Found(hit);
            }
        });
        read.map_err(|e| crate::Error::io("read", &segment.path, &e))?;
        Ok(outcome)
    }

    /// The entry at `address`, if it belongs to `keyspace` and is the version of `subject` that the view
    /// sees.
    fn hit_if_live(
        &self,
        subject: Subject<'_>,
        address: Address,
        keyspace: Keyspace,
        view: View,
    ) -> Option<Hit> {
        let mut key_buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(subject, &mut key_buffer);
        if space.keyspace(key) != keyspace {
            return None;
        }
        let version = self.index.find(space, key, hash, view).filter(|version| version.address == address)?;
        Some(Hit { version, subject: OwnedSubject::from(subject), hash: keyspace.mixed(hash) })
    }
}
