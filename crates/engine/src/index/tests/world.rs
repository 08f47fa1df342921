//! A [`World`] applies each step of a random history to both the index and a naive model, and compares the
//! results of all queries.
//!
//! It also checks the garbage collection. Each version declares a different size, its *id*, which identifies
//! it even after a move. The world records which ids the index has reported as dropped. No id may be dropped
//! twice, or while a view needs it.
//!
//! Keys are given by their numbers. They come in families, and the keys of a family share one hash. A
//! hash-only entry has the hash of a family.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use super::colliding_keys::{colliding_hash, colliding_key};
use super::compaction::{self, Moved};
use super::fake_log::FakeLog;
use super::model::{Model, Name};
use super::store::{DELETE, PLAIN, hash_of, until};
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::{Change, Direction, Extent, Index, IndexKey, Rank, Version, View};
use crate::numbers::Timestamp;

pub(super) const KEYS: u8 = 30;
/// The number of different hash-only entries.
pub(super) const HASHES: u8 = 3;
const SECRET: u64 = 0x5eed;

/// A commit's change to the key or the hash-only entry with a number. `PutFor` and `PutHashFor` also have the
/// time for which the value lives.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Put(u8),
    PutFor(u8, u64),
    Delete(u8),
    PutHash(u8),
    PutHashFor(u8, u64),
    DeleteHash(u8),
}

#[derive(Debug)]
pub(super) struct World {
    log: FakeLog,
    pub(super) index: Index<FakeLog>,
    model: Model,
    /// The view of the last published commit, at the current time.
    current: View,
    /// The views of the open snapshots, oldest first.
    pub(super) pins: Vec<View>,
    /// The number of families of colliding keys.
    families: u8,
    /// The number of written entries, which is the id of the last version.
    written: u64,
    /// The ids of the versions that the index has received, by commits or by its last rebuild.
    applied: BTreeSet<u64>,
    /// The ids of the versions that the index has reported as dropped since its last rebuild.
    dropped: BTreeSet<u64>,
}

fn note_dropped(dropped: &mut BTreeSet<u64>, version: &Extent) {
    assert!(dropped.insert(version.bytes), "twice: {version:?}");
}

/// The most recently written of these live entries.
fn last_written(entries: &[(Name, Rank, Version)]) -> Option<(Name, Version)> {
    let (name, _, version) = entries.iter().max_by_key(|(_, rank, _)| *rank)?;
    Some((name.clone(), *version))
}

impl World {
    pub(super) fn new(families: u8) -> Self {
        let log = FakeLog::default();
        Self {
            index: Index::new(SECRET, log.clone()),
            log,
            model: Model::default(),
            current: View { time: Timestamp(100), ..View::default() },
            pins: Vec::new(),
            families,
            written: 0,
            applied: BTreeSet::new(),
            dropped: BTreeSet::new(),
        }
    }

    pub(super) fn oldest_snapshot(&self) -> View {
        self.pins.first().copied().unwrap_or(self.current)
    }

    pub(super) fn tick(&mut self, time: u64) {
        self.current.time.0 += time;
    }

    pub(super) fn pin(&mut self) {
        self.pins.push(self.current);
    }

    /// Writes a commit to the log, applies it to the index and to the model, and publishes it.
    pub(super) fn commit(&mut self, writes: &[Write]) {
        let sequence = self.current.sequence.next();
        let written: Vec<(Name, Version)> =
            writes.iter().map(|write| self.append(*write, sequence.0)).collect();

        let mut changes = Vec::new();
        for ((space, key), version) in &written {
            let index_key = IndexKey { space: *space, key, hash: hash_of(*space, key) };
            changes.push(Change::new(index_key, *version, self.index.rank(version)));
        }
        self.index.resolve(&mut changes);
        self.index.raise_oldest_snapshot(self.oldest_snapshot());
        let dropped = &mut self.dropped;
        self.index.apply(&changes, &mut |version| note_dropped(dropped, version));

        for ((name, version), ordinal) in written.iter().zip(0..) {
            self.model.set(name, (sequence, ordinal), *version);
        }

        // The commit is invisible until it is published.
        self.check_view(self.current);
        self.current.sequence = sequence;
        self.current.tail = self.log.tail();
    }

    fn append(&mut self, write: Write, sequence: u64) -> (Name, Version) {
        let time = self.current.time.0;
        let (space, number, kind) = match write {
            Write::Put(key) => (Space::Keys, key, PLAIN),
            Write::PutFor(key, lifetime) => (Space::Keys, key, until(time + lifetime)),
            Write::Delete(key) => (Space::Keys, key, DELETE),
            Write::PutHash(hash) => (Space::Hashes, hash, PLAIN),
            Write::PutHashFor(hash, lifetime) => (Space::Hashes, hash, until(time + lifetime)),
            Write::DeleteHash(hash) => (Space::Hashes, hash, DELETE),
        };
        let (_, key) = self.name(space, number);
        self.written += 1;
        self.applied.insert(self.written);
        let version = self.log.append(sequence, (space, &key, kind, self.written));
        ((space, key), version)
    }

    /// The space and the key of the key, or of the hash-only entry, with this number.
    fn name(&self, space: Space, number: u8) -> Name {
        match space {
            Space::Keys => (space, colliding_key(number % self.families, u32::from(number))),
            Space::Hashes => (space, colliding_hash(number).to_be_bytes().to_vec()),
            Space::System | Space::Named | Space::NamedHashes => unreachable!("the model has two spaces"),
        }
    }

    /// Collects garbage. Checks that the needed versions stay, and that all others go unless they may linger.
    pub(super) fn collect(&mut self) {
        let oldest_snapshot = self.oldest_snapshot();
        let dropped = &mut self.dropped;
        self.index.collect(oldest_snapshot, &mut |version| note_dropped(dropped, version));
        let kept: BTreeSet<u64> = self.applied.difference(&self.dropped).copied().collect();

        let mut needed: BTreeSet<u64> = BTreeSet::new();
        let mut lingering: BTreeSet<u64> = BTreeSet::new();
        for name in self.model.keys.keys() {
            needed.extend(self.model.needed(name, oldest_snapshot).iter().map(|version| version.bytes));
            lingering.extend(self.model.lingers(name, oldest_snapshot).map(|version| version.bytes));
        }
        assert_eq!(needed.difference(&kept).next(), None, "dropped at {oldest_snapshot:?}, and needed");
        let allowed = &needed | &lingering;
        assert_eq!(
            kept.difference(&allowed).next(),
            None,
            "kept at {oldest_snapshot:?} although no view needs it"
        );
    }

    /// Merges runs, once.
    pub(super) fn maintain(&self, idle: Duration) {
        self.index.maintain(self.current, idle);
    }

    /// Moves one version, needed or not, and keeps its old segment.
    pub(super) fn relocate_one(&mut self, pick: usize) {
        let mut in_log: Vec<(Name, Rank, Version)> = Vec::new();
        for (name, versions) in &self.model.keys {
            for (rank, version) in versions {
                if self.log.at(version.address).is_some() {
                    in_log.push((name.clone(), *rank, *version));
                }
            }
        }
        if in_log.is_empty() {
            return;
        }
        let (name, rank, old) = &in_log[pick % in_log.len()];

        let to = self.log.copy(old.address, self.log.compacted_segment());
        let relocate = |from: Address| self.index.relocate_one(from, to.address);
        let unused_address = Address::new((1 << Address::BITS) - 1);
        assert!(!relocate(unused_address), "it never stood there");

        // The index accepts the move exactly if it has not dropped the version, and only once.
        let is_kept = !self.dropped.contains(&old.bytes);
        assert_eq!(relocate(old.address), is_kept, "whether {old:?} of {name:?} is held");
        if is_kept {
            assert!(!relocate(old.address), "it has moved already");
            self.model.set(name, *rank, to);
        }
    }

    /// Compacts all earlier outputs of compaction, and some segments of the log.
    pub(super) fn compact(&mut self, segments: usize) {
        let inputs = self.log.compaction_inputs(segments, self.current.sequence.0);
        // As in the store, garbage is collected first.
        self.collect();
        let dropped = &mut self.dropped;
        let moved = compaction::compact(&self.log, &self.index, &inputs, &mut |version| {
            note_dropped(dropped, version)
        });
        for Moved { space, key, to, .. } in moved {
            let rank = self.log.at(to.address).expect("it was copied a moment ago").rank;
            self.model.set(&(space, key.to_vec()), rank, to);
        }
    }

    /// Rebuilds the index from the entries of the log, rotated by `rotation` to change their order. The new
    /// index serves the views from the oldest snapshot on if `keeps_oldest_snapshot`, and otherwise only the
    /// newest commit. All other snapshots end.
    pub(super) fn reopen(&mut self, rotation: usize, keeps_oldest_snapshot: bool) {
        let oldest = if keeps_oldest_snapshot { self.oldest_snapshot() } else { self.current };
        let kept = self.rebuild_index(rotation, oldest);
        self.model = self.model_after_rebuild(kept, oldest);

        let versions = self.model.keys.values().flat_map(BTreeMap::values);
        self.applied = versions.map(|version| version.bytes).collect();
        self.dropped.clear();
        self.pins.clear();
        if oldest != self.current {
            self.pins.push(oldest);
        }
        self.check_len();
    }

    /// Replaces the index by a rebuilt index. Returns the address of each version that it has kept, by id.
    fn rebuild_index(&mut self, rotation: usize, oldest: View) -> BTreeMap<u64, Address> {
        let mut entries = self.log.all();
        let middle = rotation % entries.len().max(1);
        entries.rotate_left(middle);
        let scanned = entries.iter().map(|(address, stored)| stored.scanned(*address));
        let oldest_and_now = (oldest.sequence, self.current.time);
        let mut kept = BTreeMap::new();
        // `Some` leaves each address as it is.
        self.index = Index::rebuild(
            SECRET,
            self.log.clone(),
            (scanned.collect(), Some),
            oldest_and_now,
            &mut |version| {
                assert!(kept.insert(version.bytes, version.address).is_none(), "twice: {version:?}");
            },
        );
        kept
    }

    /// Checks that a rebuild for the views from `oldest` on has kept the right versions. Returns a model of
    /// only those versions. Their addresses come from `kept`, because the log may have two copies of an
    /// entry.
    fn model_after_rebuild(&self, mut kept: BTreeMap<u64, Address>, oldest: View) -> Model {
        let mut model = Model::default();
        for (name, versions) in &self.model.keys {
            let needed: Vec<u64> =
                self.model.needed(name, oldest).iter().map(|version| version.bytes).collect();
            for (rank, version) in versions {
                let is_needed = needed.contains(&version.bytes);
                let Some(address) = kept.remove(&version.bytes) else {
                    assert!(!is_needed, "{version:?} of {name:?} is lost");
                    continue;
                };
                // A rebuild leaves expired versions to the next collection.
                let (commit, _) = *rank;
                let may_linger = commit <= oldest.sequence && version.deadline().is_some();
                assert!(is_needed || may_linger, "{version:?} of {name:?} is kept");
                let commit_position = self.log.at(address).expect("it was met").commit_position;
                model.set(name, *rank, Version { address, commit_position, ..*version });
            }
        }
        assert_eq!(kept, BTreeMap::new(), "these came back");
        model
    }

    /// Compares the number of live keys.
    pub(super) fn check_len(&self) {
        let expected = self.model.live(self.current).len();
        assert_eq!(self.index.len(self.current.time), u64::try_from(expected).unwrap(), "live keys");
    }

    /// Compares the results of all queries, at every view in use.
    pub(super) fn check(&self) {
        self.check_kept_versions();
        for view in self.pins.iter().copied().chain([self.current]) {
            self.check_view(view);
        }
    }

    /// Compares the results of all queries at one view.
    fn check_view(&self, view: View) {
        let live = self.model.live(view);
        for number in 0..KEYS {
            let name = self.name(Space::Keys, number);
            let (space, key) = &name;
            let found = self.index.get(key, hash_of(*space, key), view);
            assert_eq!(found, self.model.get(&name, view), "key {number} at {view:?}");
        }
        // These numbers cover every family that has a key, and every hash-only entry.
        for number in 0..self.families.clamp(HASHES, KEYS) {
            self.check_hash(number, &live, view);
        }
        let found =
            self.index.newest_live(view).map(|(space, key, version)| ((space, key.to_vec()), version));
        assert_eq!(found, last_written(&live), "the newest of all at {view:?}");
        self.check_range((Bound::Unbounded, Bound::Unbounded), view, usize::MAX);
    }

    /// Compares the queries by the hash of the family `number`. `live` are all entries that `view` sees.
    fn check_hash(&self, number: u8, live: &[(Name, Rank, Version)], view: View) {
        let hash = colliding_hash(number);
        let hash_only = self.name(Space::Hashes, number);
        let found = self.index.get_hash_only(hash, view);
        assert_eq!(found, self.model.get(&hash_only, view), "the entry under hash {number} at {view:?}");

        let mut with_hash = live.to_vec();
        with_hash.retain(|((space, key), ..)| hash_of(*space, key) == hash);
        let newest = self.index.newest_with_hash(hash, view);
        let newest = newest.map(|(space, key, version)| ((space, key.to_vec()), version));
        assert_eq!(newest, last_written(&with_hash), "the newest of hash {number} at {view:?}");

        let all = self.index.all_with_hash(hash, view);
        let mut all: Vec<Name> = all.into_iter().map(|(space, key)| (space, key.to_vec())).collect();
        all.sort();
        let expected: Vec<Name> = with_hash.into_iter().map(|(name, ..)| name).collect();
        assert_eq!(all, expected, "all of hash {number} at {view:?}");
    }

    /// Compares up to `limit` rows between the keys with the numbers `lower` and `upper`. `kinds` has two
    /// digits in base 3, one for each bound: included, excluded or unbounded.
    pub(super) fn check_page(&self, (lower, upper): (u8, u8), kinds: u8, limit: usize) {
        let (_, lower_key) = self.name(Space::Keys, lower);
        let (_, upper_key) = self.name(Space::Keys, upper);
        let bound = |key, kind| match kind {
            0 => Bound::Included(key),
            1 => Bound::Excluded(key),
            _ => Bound::Unbounded,
        };
        let bounds = (bound(&lower_key[..], kinds % 3), bound(&upper_key[..], kinds / 3));
        self.check_range(bounds, self.current, limit);
        self.check_range(bounds, self.oldest_snapshot(), limit);
    }

    fn check_range(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>), view: View, limit: usize) {
        let (lower, upper) = bounds;
        for direction in [Direction::Forward, Direction::Backward] {
            let rows = self.index.page(lower, upper, view, limit, direction);
            let rows: Vec<_> = rows.into_iter().map(|(key, version)| (key.to_vec(), version)).collect();
            let expected = self.model.page(bounds, view, limit, direction);
            assert_eq!(rows, expected, "{bounds:?} {direction:?} at {view:?}");
        }
    }

    /// Checks that compaction would keep the versions that views need, and that none was reported as dropped.
    fn check_kept_versions(&self) {
        let oldest_snapshot = self.index.oldest_snapshot();
        let mut kept: BTreeMap<Name, Vec<Version>> = BTreeMap::new();
        for space in [Space::Keys, Space::Hashes] {
            for (key, versions) in self.index.kept_versions(space) {
                kept.insert((space, key), versions);
            }
        }
        for name in self.model.keys.keys() {
            let needed = self.model.needed(name, oldest_snapshot);
            for version in &needed {
                assert!(!self.dropped.contains(&version.bytes), "{version:?} of {name:?} was dropped");
            }
            assert_eq!(kept.remove(name).unwrap_or_default(), needed, "{name:?} held at {oldest_snapshot:?}");
        }
        assert_eq!(kept, BTreeMap::new(), "keys that nobody wrote");
    }
}
