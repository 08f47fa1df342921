//! A minimal store for tests: an index over an in-memory log. Also shorthands for the default keyspace.
//!
//! The entries have no values. A test tells versions apart by their *names*: the n-th entry ever written
//! declares the size n, and that number is its name. Commits are numbered from 1 too.
//!
//! `store.get(key, commit, time)` returns the name of the version that the view at that commit and time sees.
//! `store.collect(commit, time)` makes that view the oldest in use, and returns the names of the versions
//! that the index then drops.
//!
//! ```text
//! store.write(&[keyed(b"k", PLAIN)]);        commit 1 writes version 1
//! store.write(&[keyed(b"k", until(100))]);   commit 2 writes version 2, which expires at time 100
//! store.get(b"k", 2, 99)                     Some(2): the version at commit 2 and time 99
//! store.collect(2, 99)                       [1]: the versions that no view from there on can see
//! ```

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::colliding_keys::{colliding_hash, colliding_key};
use super::fake_log::FakeLog;
use crate::format::address::Address;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::space::Space;
use crate::index::{
    Change, Direction, Entries, Extent, Index, IndexKey, Move, Version, VersionKind, VersionsPage, View,
};
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// A value without a deadline.
pub(super) const PLAIN: VersionKind = VersionKind::Value { deadline: None };
pub(super) const DELETE: VersionKind = VersionKind::Tombstone;
/// An empty list of names. The explicit type is needed, because other crates add comparisons that make `[]`
/// ambiguous.
pub(super) const NOTHING: [u64; 0] = [];

/// A value that expires at `deadline`.
pub(super) fn until(deadline: u64) -> VersionKind {
    VersionKind::Value { deadline: Some(Timestamp(deadline)) }
}

/// A commit's change to one key.
pub(super) type Write<'a> = (Space, &'a [u8], VersionKind);

/// A change to an ordinary key.
pub(super) fn keyed(key: &[u8], kind: VersionKind) -> Write<'_> {
    (Space::Keys, key, kind)
}

/// The hash by which a key is found.
pub(super) fn hash_of(space: Space, key: &[u8]) -> u64 {
    space.hash(key)
}

/// The keys sort in the order of their numbers.
pub(super) fn key(number: usize) -> Vec<u8> {
    format!("user:{number:08}").into_bytes()
}

/// Different keys that all have the same hash.
pub(super) fn flooded_keys(count: u32) -> Vec<Vec<u8>> {
    (0..count).map(|number| colliding_key(0, number)).collect()
}

/// The hash of [`flooded_keys`].
pub(super) fn flooded_hash() -> u64 {
    colliding_hash(0)
}

/// The names of the versions that `call` passes to its callback, ascending.
pub(super) fn names(call: impl FnOnce(&mut dyn FnMut(&Extent))) -> Vec<u64> {
    let mut names = Vec::new();
    call(&mut |version| names.push(version.bytes));
    names.sort_unstable();
    names
}

/// An index with its log.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) log: FakeLog,
    pub(super) index: Index<FakeLog>,
    /// The number of written entries, which is the name of the last version.
    written: u64,
    /// The end of the log after each commit, from the empty log on.
    tails: Vec<LogOffset>,
}

impl Default for Store {
    fn default() -> Self {
        let log = FakeLog::default();
        Self { index: Index::new(0x5eed, log.clone()), log, written: 0, tails: vec![LogOffset(0)] }
    }
}

impl Store {
    /// Commits, and returns the new versions and the names of the versions that were dropped at once.
    /// `oldest_snapshot` is the oldest view in use, at an earlier commit.
    pub(super) fn commit(&mut self, oldest_snapshot: View, writes: &[Write<'_>]) -> (Vec<Version>, Vec<u64>) {
        self.commit_together(oldest_snapshot, &[writes])
    }

    /// Several commits, applied as one group.
    pub(super) fn commit_together(
        &mut self,
        oldest_snapshot: View,
        commits: &[&[Write<'_>]],
    ) -> (Vec<Version>, Vec<u64>) {
        // Write all commits to the log.
        let mut versions = Vec::new();
        for writes in commits {
            let sequence = u64::try_from(self.tails.len()).unwrap();
            for &(space, key, kind) in *writes {
                self.written += 1;
                versions.push(self.log.append(sequence, (space, key, kind, self.written)));
            }
            self.tails.push(self.log.tail());
        }

        // Give their changes to the index.
        let all_writes = commits.iter().flat_map(|writes| writes.iter());
        let mut changes = Vec::new();
        for (&(space, key, _), version) in all_writes.zip(&versions) {
            let index_key = IndexKey { space, key, hash: hash_of(space, key) };
            changes.push(Change::new(index_key, *version, self.index.rank(version)));
        }
        self.index.resolve(&mut changes);
        self.index.raise_oldest_snapshot(oldest_snapshot);
        let dropped = names(|dropped| self.index.apply(&changes, dropped));
        (versions, dropped)
    }

    /// Commits while a view at the empty store is in use, so that nothing can be dropped.
    pub(super) fn write(&mut self, writes: &[Write<'_>]) -> Vec<Version> {
        let (versions, _) = self.commit(View::default(), writes);
        versions
    }

    /// Makes the same kind of change to all these keys in one commit, as [`Self::write`] does.
    pub(super) fn write_all(&mut self, keys: &[Vec<u8>], kind: VersionKind) -> Vec<Version> {
        let writes: Vec<Write<'_>> = keys.iter().map(|key| keyed(key, kind)).collect();
        self.write(&writes)
    }

    /// The view at a commit.
    pub(super) fn view(&self, sequence: u64, time: u64) -> View {
        let tail = self.tails[usize::try_from(sequence).unwrap()];
        View { sequence: Sequence(sequence), tail, time: Timestamp(time) }
    }

    /// The view at the last commit.
    pub(super) fn newest(&self, time: u64) -> View {
        self.view(self.tails.len() as u64 - 1, time)
    }

    /// Collects garbage with the oldest snapshot at this commit and time. Returns the names of the dropped
    /// versions.
    pub(super) fn collect(&self, sequence: u64, time: u64) -> Vec<u64> {
        let oldest_snapshot = self.view(sequence, time);
        names(|dropped| self.index.collect(oldest_snapshot, dropped))
    }

    /// The name of the version of a key that a view sees.
    pub(super) fn get(&self, key: &[u8], sequence: u64, time: u64) -> Option<u64> {
        self.index.get(key, key_hash(key), self.view(sequence, time)).map(|found| found.bytes)
    }

    /// The keys that a view sees.
    pub(super) fn rows(&self, sequence: u64, time: u64, direction: Direction) -> Vec<Vec<u8>> {
        let all = Bound::Unbounded;
        let view = self.view(sequence, time);
        let rows = self.index.page(all, all, view, usize::MAX, direction);
        rows.into_iter().map(|(key, _)| key.to_vec()).collect()
    }

    /// The names of the versions that compaction would keep of each key, newest first.
    pub(super) fn kept_names(&self, space: Space) -> Vec<(Vec<u8>, Vec<u64>)> {
        let name = |versions: Vec<Version>| versions.iter().map(|version| version.bytes).collect();
        self.index.kept_versions(space).into_iter().map(|(key, versions)| (key, name(versions))).collect()
    }
}

impl<E: Entries> Index<E> {
    /// The versions that compaction would keep of each key, read in short pages.
    pub(super) fn kept_versions(&self, space: Space) -> Vec<(Vec<u8>, Vec<Version>)> {
        const PAGE_KEYS: usize = 7;
        let mut page = VersionsPage::default();
        page.seek((Bound::Unbounded, Bound::Unbounded));
        while self.next_versions(space, &mut page, PAGE_KEYS, self.oldest_snapshot()) {}
        page.keys().map(|(key, versions)| (key.to_vec(), versions.to_vec())).collect()
    }

    /// Tells the index that one entry has moved. Returns whether the index still needed the version at
    /// `from`.
    pub(super) fn relocate_one(&self, from: Address, to: Address) -> bool {
        let mut is_needed = false;
        self.relocate(&[Move { from, to, only_hides: false }], |_, _| is_needed = true);
        is_needed
    }

    pub(super) fn get(&self, key: &[u8], hash: u64, view: View) -> Option<Version> {
        self.find(Space::Keys, key, hash, view)
    }

    pub(super) fn get_hash_only(&self, hash: u64, view: View) -> Option<Version> {
        self.find(Space::Hashes, &hash.to_be_bytes(), hash, view)
    }

    pub(super) fn newest_with_hash(&self, hash: u64, view: View) -> Option<(Space, Arc<[u8]>, Version)> {
        self.newest_with_hash_in(Keyspace::OWN, hash, view)
    }

    pub(super) fn all_with_hash(&self, hash: u64, view: View) -> Vec<(Space, Arc<[u8]>)> {
        self.all_with_hash_in(Keyspace::OWN, hash, view)
    }

    pub(super) fn newest_live(&self, view: View) -> Option<(Space, Arc<[u8]>, Version)> {
        self.newest_live_in(Keyspace::OWN, view)
    }

    /// The first `limit` live keys of a view between the bounds, with their versions.
    pub(super) fn page(
        &self,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        view: View,
        limit: usize,
        direction: Direction,
    ) -> Vec<(Arc<[u8]>, Version)> {
        let mut rows = Vec::new();
        self.scan(Space::Keys, (lower, upper), view, direction, |address, entry| {
            rows.push((entry.key.into(), Version::of(address, entry)));
            if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        // With a limit of 0, the scan has taken one row before it could stop.
        rows.truncate(limit);
        rows
    }
}
