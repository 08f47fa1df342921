//! Readers run concurrently with a writer, a garbage collector and a compactor.
//!
//! The commits are planned in advance, so a reader can compute what its view must show. A key is given by its
//! number, and the first `COLLIDING` keys share one hash. Each entry declares a different size, its *name*,
//! from which `sequence_of` gives the commit that wrote it.
//!
//! The tests also check the accounting: the index must report each version as dropped exactly once, at its
//! current address.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use pentad_testkit::{PATIENCE, Random};

use super::compaction;
use super::fake_log::FakeLog;
use super::plan::{COLLIDING, KEYS, Plan, flooded_hash, key, name, sequence_of};
use super::store::{DELETE, PLAIN, hash_of, until};
use super::views::Views;
use crate::format::space::Space;
use crate::index::{Change, Direction, Extent, Index, IndexKey, Version, VersionKind, View};
use crate::numbers::Timestamp;

/// The index, and the parts of a store around it.
#[derive(Debug)]
struct World {
    log: FakeLog,
    index: Index<FakeLog>,
    /// The published view, and the views that readers have pinned.
    views: Views,
    /// The names of the dropped versions.
    dropped: Mutex<BTreeSet<u64>>,
    /// For each segment slot, the number of its entries that count as live.
    live: Mutex<BTreeMap<usize, i64>>,
}

impl World {
    fn new() -> Self {
        let log = FakeLog::default();
        let index = Index::new(3, log.clone());
        Self { log, index, views: Views::default(), dropped: Mutex::default(), live: Mutex::default() }
    }

    /// Writes, applies and publishes a commit.
    fn commit(&self, sequence: u64, changes: &[(u64, VersionKind)]) {
        let mut written = Vec::new();
        for &(number, kind) in changes {
            let key = key(number);
            let version = self.log.append(sequence, (Space::Keys, &key, kind, name(sequence, number)));
            self.add_live(&version.extent(), 1);
            written.push((key, version));
        }
        let mut changes = Vec::new();
        for (key, version) in &written {
            let index_key = IndexKey { space: Space::Keys, key, hash: hash_of(Space::Keys, key) };
            changes.push(Change::new(index_key, *version, self.index.rank(version)));
        }
        self.index.resolve(&mut changes);
        self.index.raise_oldest_snapshot(self.views.oldest_snapshot());
        self.index.apply(&changes, &mut |version| self.note_dropped(version));
        self.views.publish(sequence, self.log.tail());
    }

    fn note_dropped(&self, version: &Extent) {
        assert!(self.dropped.lock().unwrap().insert(version.bytes), "{version:?} is dropped twice");
        self.add_live(version, -1);
    }

    fn add_live(&self, version: &Extent, change: i64) {
        *self.live.lock().unwrap().entry(version.address.segment_slot()).or_default() += change;
    }

    fn collect(&self) {
        self.index.collect(self.views.oldest_snapshot(), &mut |version| self.note_dropped(version));
    }

    /// Compacts all compacted segments, and up to `segments` segments of the log.
    fn compact(&self, segments: u64) {
        let published = self.views.published().sequence.0;
        let inputs = self.log.compaction_inputs(usize::try_from(segments).unwrap(), published);
        let moved =
            compaction::compact(&self.log, &self.index, &inputs, &mut |version| self.note_dropped(version));
        for moved in moved.iter() {
            self.add_live(&moved.to.extent(), 1);
        }
    }

    /// The commit that wrote the live version of a key, as the index finds it at a view.
    fn get(&self, number: u64, view: View) -> Option<u64> {
        let key = key(number);
        let found = self.index.get(&key, hash_of(Space::Keys, &key), view)?;
        Some(sequence_of(found.bytes))
    }

    /// Checks some lookups by key, a quarter of them among the colliding keys, and the queries by their hash.
    fn check_keys(&self, plan: &Plan, view: View, random: &mut Random) {
        for _ in 0..20 {
            let number = if random.below(4) == 0 { random.below(COLLIDING) } else { random.below(KEYS) };
            assert_eq!(self.get(number, view), plan.expected(number, view), "key {number} at {view:?}");
        }

        // The commits that wrote the live keys of the collision bucket.
        let commits: Vec<u64> = (0..COLLIDING).filter_map(|number| plan.expected(number, view)).collect();
        let newest = self.index.newest_with_hash(flooded_hash(), view);
        let newest = newest.map(|(_, _, version)| sequence_of(version.bytes));
        assert_eq!(newest, commits.iter().copied().max(), "the newest of the bucket at {view:?}");
        assert_eq!(
            self.index.all_with_hash(flooded_hash(), view).len(),
            commits.len(),
            "the bucket at {view:?}"
        );
    }

    /// Checks a few consecutive pages of a range, from a random key on and in a random direction.
    fn check_range(&self, plan: &Plan, view: View, random: &mut Random) {
        const PAGES: usize = 4;
        const PAGE_ROWS: usize = 50;
        let start = usize::try_from(random.below(KEYS)).unwrap();
        let direction = if random.below(2) == 0 { Direction::Forward } else { Direction::Backward };
        let keys: Vec<_> = match direction {
            Direction::Forward => plan.in_order[start..].iter().collect(),
            Direction::Backward => plan.in_order[..=start].iter().rev().collect(),
        };
        let mut expected =
            keys.into_iter().filter_map(|(key, number)| Some((key.clone(), plan.expected(*number, view)?)));

        let (start_key, _) = &plan.in_order[start];
        let mut page_start = Bound::Included(start_key.clone());
        for _ in 0..PAGES {
            let from = page_start.as_ref().map(Vec::as_slice);
            let page = match direction {
                Direction::Forward => self.index.page(from, Bound::Unbounded, view, PAGE_ROWS, direction),
                Direction::Backward => self.index.page(Bound::Unbounded, from, view, PAGE_ROWS, direction),
            };
            let rows: Vec<_> =
                page.iter().map(|(key, found)| (key.to_vec(), sequence_of(found.bytes))).collect();
            let wanted: Vec<_> = expected.by_ref().take(PAGE_ROWS).collect();
            assert_eq!(rows, wanted, "{direction:?} at {view:?}");
            let Some((last, _)) = rows.last() else { break };
            page_start = Bound::Excluded(last.clone());
        }
    }

    /// Pins a view, and checks it a few times. Adds the checks to `checks`.
    fn check_pinned_view(&self, plan: &Plan, random: &mut Random, checks: &AtomicU64) {
        let view = self.views.pin();
        for _ in 0..1 + random.below(5) {
            self.check_keys(plan, view, random);
            self.check_range(plan, view, random);
            checks.fetch_add(1, Ordering::Relaxed);
        }
        self.views.unpin(view);
    }

    /// Reads one key without pinning the view, as the store does. A hit is always valid. A miss is valid only
    /// if the oldest snapshot has not passed the view meanwhile. Checks a valid result, and adds it to
    /// `checks`.
    fn check_unpinned_view(&self, plan: &Plan, random: &mut Random, checks: &AtomicU64) {
        let view = self.views.published();
        let number = random.below(KEYS);
        let found = self.get(number, view);
        let oldest_snapshot = self.index.oldest_snapshot();
        let is_view_intact = oldest_snapshot.sequence <= view.sequence && oldest_snapshot.time <= view.time;
        if found.is_some() || is_view_intact {
            assert_eq!(found, plan.expected(number, view), "key {number} at {view:?}");
            checks.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Waits until every counter is above zero, but at most for `PATIENCE`. Threads may start late on a busy
/// machine.
fn wait_for(counters: &[&AtomicU64]) {
    for _ in 0..PATIENCE.as_millis() {
        if counters.iter().all(|counter| counter.load(Ordering::Relaxed) > 0) {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn f12_f13_every_reader_sees_exactly_its_view_while_all_else_moves() {
    let plan = Plan::new(2000);
    let world = World::new();
    let done = AtomicBool::new(false);
    // These counters prove that the threads have run.
    let pinned_checks = AtomicU64::new(0);
    let unpinned_checks = AtomicU64::new(0);
    let compactions = AtomicU64::new(0);
    let running = || !done.load(Ordering::Acquire);
    thread::scope(|scope| {
        // The writer.
        scope.spawn(|| {
            for (commit, sequence) in plan.commits.iter().zip(1..) {
                world.commit(sequence, commit);
            }
            wait_for(&[&pinned_checks, &unpinned_checks, &compactions]);
            done.store(true, Ordering::Release);
        });
        // Two readers with snapshots.
        for seed in 0..2 {
            let world = &world;
            let plan = &plan;
            let pinned_checks = &pinned_checks;
            scope.spawn(move || {
                let mut random = Random::new(100 + seed);
                while running() {
                    world.check_pinned_view(plan, &mut random, pinned_checks);
                }
            });
        }
        // A reader without a snapshot.
        scope.spawn(|| {
            let mut random = Random::new(200);
            while running() {
                world.check_unpinned_view(&plan, &mut random, &unpinned_checks);
            }
        });
        // The garbage collector, which also merges runs.
        scope.spawn(|| {
            while running() {
                world.collect();
                world.index.maintain(world.views.published(), Duration::ZERO);
                thread::yield_now();
            }
        });
        // The compactor.
        scope.spawn(|| {
            let mut random = Random::new(300);
            while running() {
                world.compact(random.below(60));
                compactions.fetch_add(1, Ordering::Relaxed);
            }
        });
    });
    for counter in [pinned_checks, unpinned_checks, compactions] {
        assert!(counter.into_inner() > 0, "a thread did nothing: the test proves nothing");
    }
    check_final_state(&plan, &world);
}

/// After all writes end, only the versions that the last view sees remain, each counted once.
fn check_final_state(plan: &Plan, world: &World) {
    let last = world.views.published();
    world.collect();
    let in_order = plan.in_order.iter();
    let expected: Vec<_> =
        in_order.filter_map(|(key, number)| Some((key.clone(), plan.expected(*number, last)?))).collect();
    assert_eq!(world.index.len(last.time), u64::try_from(expected.len()).unwrap());

    // Each live key has exactly its last version, and no other key has a version.
    let kept = world.index.kept_versions(Space::Keys);
    let commits_of =
        |versions: &[Version]| versions.iter().map(|version| sequence_of(version.bytes)).collect::<Vec<_>>();
    let rows: Vec<_> = kept.iter().map(|(key, versions)| (key.to_vec(), commits_of(versions))).collect();
    assert_eq!(rows, expected.into_iter().map(|(key, sequence)| (key, vec![sequence])).collect::<Vec<_>>());

    // Every written version is either dropped or kept.
    let mut names = std::mem::take(&mut *world.dropped.lock().unwrap());
    for (_, versions) in kept {
        assert!(names.insert(versions[0].bytes), "{:?} is dropped, and yet held", versions[0]);
        world.add_live(&versions[0].extent(), -1);
    }
    assert_eq!(names.len(), plan.commits.iter().map(Vec::len).sum::<usize>());

    // The loop has subtracted the kept versions, so no remaining segment may count a live entry.
    let remaining: BTreeSet<usize> =
        world.log.all().iter().map(|(address, _)| address.segment_slot()).collect();
    let live = std::mem::take(&mut *world.live.lock().unwrap());
    let miscounted: Vec<_> =
        live.into_iter().filter(|(slot, count)| remaining.contains(slot) && *count != 0).collect();
    assert_eq!(miscounted, [], "segments, and how many entries too many are counted as live");
}

#[test]
fn f13_the_count_never_includes_half_a_commit() {
    const HALF: u64 = KEYS / 2;
    let world = World::new();
    let done = AtomicBool::new(false);
    let counted = AtomicU64::new(0);
    // The commits take turns: one writes the even keys and deletes the odd keys, and the next does the
    // opposite. So half of the keys are live after each commit. A third of the values have a deadline.
    let commit = |sequence: u64| {
        let kind = |number: u64| {
            if number % 2 != sequence % 2 {
                DELETE
            } else if number.is_multiple_of(3) {
                until(u64::MAX)
            } else {
                PLAIN
            }
        };
        world.commit(sequence, &(0..KEYS).map(|number| (number, kind(number))).collect::<Vec<_>>());
    };
    commit(1);
    thread::scope(|scope| {
        scope.spawn(|| {
            (2..60).for_each(&commit);
            wait_for(&[&counted]);
            done.store(true, Ordering::Release);
        });
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                assert_eq!(world.index.len(Timestamp(0)), HALF);
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
    });
    assert!(counted.into_inner() > 0, "nothing was counted: the test proves nothing");
}

#[test]
fn a_key_written_again_while_its_tombstone_is_collected_is_not_lost() {
    const KEY_COUNT: u64 = 200;
    // On a busy machine the collector may start late. So a round counts only if something was dropped during
    // it, and the test makes up to `ATTEMPTS_MAX` attempts.
    const ROUNDS: u64 = 100;
    const ATTEMPTS_MAX: u64 = 10_000;
    let world = World::new();
    let done = AtomicBool::new(false);
    let numbers: Vec<u64> = (COLLIDING..COLLIDING + KEY_COUNT).collect();
    let dropped_count = || world.dropped.lock().unwrap().len();
    let mut rounds = 0_u64;
    let mut sequence = 0;
    let mut commit = |numbers: &[u64], kind: VersionKind| {
        sequence += 1;
        world.commit(sequence, &numbers.iter().map(|number| (*number, kind)).collect::<Vec<_>>());
    };
    let lost = thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                world.collect();
            }
        });
        let mut lost = None;
        for _ in 0..ATTEMPTS_MAX {
            let dropped_before = dropped_count();
            commit(&numbers, DELETE);
            // The collector takes all tombstones in one slice, in the order of the keys. The writer goes
            // backwards, so that it first writes the keys whose tombstones the collector removes last.
            for number in numbers.iter().rev() {
                commit(&[*number], PLAIN);
            }
            if dropped_count() > dropped_before {
                rounds += 1;
            }
            let view = world.views.published();
            lost = numbers.iter().copied().find(|number| world.get(*number, view).is_none());
            if lost.is_some() || rounds == ROUNDS {
                break;
            }
        }
        done.store(true, Ordering::Release);
        lost
    });
    assert_eq!(lost, None, "this key is lost in round {rounds}");
    assert!(rounds > 0, "nothing was collected: the test proves nothing");
}
