//! The cost of a range does not grow with the past. Ranges used to pass the keys of a range tombstone, the finished
//! jobs of a queue with random ids, the versions of a hot key, and compacted long keys, again and again.
//!
//! A range may pass such records once. After that, its rows bound its steps.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::steps;
use pentad_engine::{Batch, Durability, ErrorKind, Options, Retention, Snapshot, Store};
use pentad_testkit::Random;
use tempfile::TempDir;

use super::runner::MovableClock;

/// The writes of one episode. A range that passes them exceeds its limit.
const WRITES: u64 = 1000;
const IDS: u64 = 100_000;
/// Seeks, prefetching, and the binary searches among versions.
const STEPS_PER_RANGE: u64 = 200;
/// A few absent keys before each row are cheaper than an empty span.
const STEPS_PER_ROW: u64 = 40;
const LIFETIME: Duration = Duration::from_secs(86_400);

type Model = BTreeMap<String, String>;
type Bounds = (Bound<String>, Bound<String>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Episode {
    RangeDelete,
    Deletes,
    Expiry,
    Queue,
    HotKey,
    Puts,
    Snapshot,
    Compaction,
    Merge,
}

#[derive(Clone, Copy, Debug)]
enum Read {
    Rows,
    RowsBackward,
    Keys,
    KeysBackward,
    Count,
}

struct History {
    store: Store,
    clock: Arc<MovableClock>,
    random: Random,
    prefix: String,
    model: Model,
    snapshots: Vec<(Snapshot, Model)>,
    _directory: TempDir,
}

impl History {
    /// The seed also chooses between short and long keys, and between a namespace and the store's own keys.
    fn new(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let clock = Arc::new(MovableClock::default());
        let environment =
            Environment { clock: Arc::clone(&clock) as _, background: false, ..Environment::real() };
        let options = Options::new()
            .durability(Durability::Os)
            .segment_bytes(1 << 20)
            .retention(Retention::Commits(0))
            .range_tombstone_keys(100)
            .environment(environment);
        let store = options.open(directory.path()).unwrap();
        let store = if seed & 2 == 0 { store } else { store.namespace("jobs").unwrap() };
        let prefix = "directory/".repeat(if seed & 1 == 0 { 1 } else { 14 });
        // These rows keep the share of dead records too low for a merge.
        let mut batch = Batch::new();
        for number in 0..8 * WRITES {
            batch.put(format!("a{number:05}"), "");
        }
        store.commit(batch).unwrap();
        Self {
            store,
            clock,
            random: Random::new(seed),
            prefix,
            model: Model::new(),
            snapshots: Vec::new(),
            _directory: directory,
        }
    }

    fn key(&self, id: u64) -> String {
        format!("{}{id:06}", self.prefix)
    }

    fn put(&mut self, id: u64) {
        let value = self.random.bits().to_string();
        self.store.put(self.key(id), value.as_str()).unwrap();
        self.model.insert(self.key(id), value);
    }

    /// Writes adjacent keys, which the episode then removes.
    fn write_from(&mut self, first: u64, write: impl Fn(&mut Batch, String)) {
        let mut batch = Batch::new();
        for id in first..first + WRITES {
            write(&mut batch, self.key(id));
            self.model.remove(&self.key(id));
        }
        self.store.commit(batch).unwrap();
    }

    fn run(&mut self, episode: Episode) {
        let id = self.random.below(IDS);
        match episode {
            Episode::RangeDelete => {
                self.write_from(id, |batch, key| _ = batch.put(key, ""));
                assert_eq!(self.store.delete_range(self.key(id)..self.key(id + WRITES)).unwrap(), WRITES);
            }
            Episode::Deletes => {
                self.write_from(id, |batch, key| _ = batch.put(key, ""));
                self.write_from(id, |batch, key| _ = batch.delete(key));
            }
            Episode::Expiry => {
                self.write_from(id, |batch, key| _ = batch.put_expiring(key, "", LIFETIME));
                self.clock.move_on(2 * LIFETIME);
            }
            Episode::Queue => self.run_queue(id),
            Episode::HotKey => {
                self.put(id);
                self.run(Episode::Snapshot);
                (0..WRITES).for_each(|_| self.put(id));
            }
            Episode::Puts => (0..3).for_each(|number| self.put((id + number * 331) % IDS)),
            Episode::Snapshot => {
                self.snapshots.truncate(2);
                self.snapshots.push((self.store.snapshot().unwrap(), self.model.clone()));
            }
            Episode::Compaction => {
                self.snapshots.retain(|_| self.random.percent(30));
                self.store.compact().unwrap();
            }
            Episode::Merge => self.store.maintain_while_busy().unwrap(),
        }
    }

    /// Adds, finds and deletes one job at a time. Each job is also sought in a snapshot that others have overtaken.
    fn run_queue(&mut self, id: u64) {
        const JOBS: u64 = 400;
        let queue = format!("{}/", self.key(id));
        let stride = self.random.pick(&[1, u64::MAX, 0x9e37_79b9_7f4a_7c15, 0x9e37_79b9_7f4a_7c15]);
        let read = self.random.pick(&[Read::Rows, Read::RowsBackward, Read::Keys, Read::KeysBackward]);
        let bounds = (Bound::Included(queue.clone()), Bound::Excluded(format!("{queue}z")));
        let mut steps = 0;
        for number in 1..=JOBS {
            let job = format!("{queue}{:016x}", number.wrapping_mul(stride));
            let waiting = Model::from([(job.clone(), String::new())]);
            self.store.put(&job, "").unwrap();
            let snapshot = self.store.snapshot().unwrap();
            steps += check(&snapshot, &waiting, &bounds, read, 1).steps;
            self.store.delete(&job).unwrap();
            steps += check(&self.store.snapshot().unwrap(), &Model::new(), &bounds, read, 1).steps;
            steps += check(&snapshot, &waiting, &bounds, read, 2).steps;
        }
        println!("{steps} steps for {JOBS} jobs, {read:?}, stride {stride}");
        assert!(steps <= JOBS * 3 * STEPS_PER_ROW);
    }

    fn bound(&mut self, id: u64, outermost: Bound<String>) -> Bound<String> {
        match self.random.below(3) {
            0 => Bound::Included(self.key(id)),
            1 => Bound::Excluded(self.key(id)),
            _ => outermost,
        }
    }

    fn check_ranges(&mut self) {
        for read in [Read::Rows, Read::RowsBackward, Read::Keys, Read::KeysBackward, Read::Count].repeat(2) {
            let first = self.random.below(IDS);
            let last = first + 1 + self.random.below(IDS - first);
            let bounds =
                (self.bound(first, Bound::Included(self.prefix.clone())), self.bound(last, Bound::Unbounded));
            let limit = self.random.pick(&[1, 3, usize::MAX]);
            let now = (self.store.snapshot().unwrap(), self.model.clone());
            for (snapshot, model) in [&now].into_iter().chain(&self.snapshots) {
                check(snapshot, model, &bounds, read, limit);
                let Cost { rows, steps } = check(snapshot, model, &bounds, read, limit);
                assert!(
                    steps <= STEPS_PER_RANGE + STEPS_PER_ROW * rows,
                    "{steps} steps for {rows} rows: {read:?} of {bounds:?} at {:?}",
                    snapshot.sequence()
                );
            }
        }
    }
}

struct Cost {
    rows: u64,
    steps: u64,
}

fn take<T>(items: impl DoubleEndedIterator<Item = T>, read: Read, limit: usize) -> Vec<T> {
    match read {
        Read::Rows | Read::Keys => items.take(limit).collect(),
        Read::RowsBackward | Read::KeysBackward => items.rev().take(limit).collect(),
        Read::Count => items.collect(),
    }
}

/// Compares a range with the model.
fn check(snapshot: &Snapshot, model: &Model, bounds: &Bounds, read: Read, limit: usize) -> Cost {
    let expected = take(model.range(bounds.clone()), read, limit);
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let range = snapshot.range::<String>(bounds.clone());
    steps::take();
    match read {
        Read::Rows | Read::RowsBackward => {
            let rows =
                take(range.map(Result::unwrap).map(|(key, value)| (text(&key), text(&value))), read, limit);
            assert_eq!(Vec::from_iter(rows.iter().map(|(key, value)| (key, value))), expected);
        }
        Read::Keys | Read::KeysBackward => {
            let keys = take(range.keys().map(|key| text(&key.unwrap())), read, limit);
            assert_eq!(keys, Vec::from_iter(expected.iter().map(|(key, _)| key.as_str())));
        }
        Read::Count => assert_eq!(snapshot.count::<String>(bounds.clone()).unwrap(), expected.len() as u64),
    }
    Cost { rows: expected.len() as u64, steps: steps::take() }
}

#[test]
fn f26_the_rows_of_a_range_bound_its_steps_after_any_history() {
    use Episode::{Compaction, Deletes, Expiry, HotKey, Merge, Puts, Queue, RangeDelete};
    for seed in 0..4 {
        let mut history = History::new(seed);
        for _ in 0..20 {
            let episodes =
                [RangeDelete, Deletes, Expiry, Queue, HotKey, Puts, Episode::Snapshot, Compaction, Merge];
            let episode = history.random.pick(&episodes);
            println!("seed {seed}: {episode:?}");
            history.run(episode);
            history.check_ranges();
        }
    }
}

#[test]
fn f26_a_seek_among_long_keys_skips_compacted_deletes() {
    let mut history = History::new(1);
    history.put(0);
    history.write_from(1, |batch, key| _ = batch.put(key, ""));
    history.put(WRITES + 1);
    history.store.maintain().unwrap();
    history.write_from(1, |batch, key| _ = batch.delete(key));
    history.run(Episode::Compaction);
    history.put(WRITES / 2);
    history.check_ranges();
    let snapshot = history.store.snapshot().unwrap();
    for id in (0..=WRITES).step_by(50) {
        let bounds = (Bound::Included(history.key(id)), Bound::Included(history.key(id + 1)));
        for read in [Read::Rows, Read::KeysBackward] {
            let steps = check(&snapshot, &history.model, &bounds, read, 2).steps;
            assert!(steps <= STEPS_PER_RANGE, "{steps} steps at {id}");
        }
    }
}

/// The records under a range tombstone outlast a merge, so their empty span must outlast it too.
#[test]
fn f26_a_merge_does_not_make_ranges_pass_a_deleted_range_again() {
    let mut history = History::new(0);
    history.run(Episode::Snapshot);
    history.run(Episode::RangeDelete);
    assert!(history.store.prefix(&history.prefix).next().is_none());
    history.store.maintain().unwrap();
    steps::take();
    assert!(history.store.prefix(&history.prefix).next().is_none());
    assert!(steps::take() <= STEPS_PER_RANGE);
}

/// A range tombstone made a transaction conflict on keys that were absent already.
#[test]
fn a_range_delete_conflicts_only_with_readers_of_its_rows() {
    for removal in [None, Some(Episode::Deletes), Some(Episode::Expiry), Some(Episode::RangeDelete)] {
        let mut history = History::new(0);
        history.run(Episode::Snapshot);
        history.write_from(0, |batch, key| _ = batch.put_expiring(key, "", LIFETIME));
        match removal {
            None => {}
            Some(Episode::Deletes) => history.write_from(0, |batch, key| _ = batch.delete(key)),
            Some(Episode::Expiry) => history.clock.move_on(2 * LIFETIME),
            Some(_) => _ = history.store.delete_prefix(&history.prefix).unwrap(),
        }
        let mut of_key = history.store.transaction().unwrap();
        assert_eq!(of_key.get(history.key(0)).unwrap().is_some(), removal.is_none());
        let mut of_range = history.store.transaction().unwrap();
        assert_eq!(of_range.prefix(history.key(0)).next().is_some(), removal.is_none());
        history.store.delete_prefix("").unwrap();
        for mut transaction in [of_key, of_range] {
            transaction.put("a", "");
            let failure = transaction.commit().err().map(|error| error.kind());
            assert_eq!(failure, removal.is_none().then_some(ErrorKind::Conflict), "{removal:?}");
        }
    }
}

#[test]
fn no_empty_span_hides_a_later_write_from_the_validation_of_a_transaction() {
    for episode in [Episode::Puts, Episode::Deletes, Episode::RangeDelete, Episode::Queue] {
        let mut history = History::new(0);
        history.run(Episode::Deletes);
        let mut transaction = history.store.transaction().unwrap();
        history.run(episode);
        assert_eq!(history.store.prefix(&history.prefix).count(), history.model.len());
        assert_eq!(transaction.prefix(&history.prefix).count(), 0);
        transaction.put("a", "");
        assert_eq!(transaction.commit().unwrap_err().kind(), ErrorKind::Conflict, "{episode:?}");
    }
}

#[test]
fn no_empty_span_hides_a_job_while_threads_share_a_queue() {
    for seed in 0..2 {
        let history = History::new(seed);
        let work = |worker: u64| {
            let History { store, prefix, .. } = &history;
            let mut random = Random::of(&[seed, worker]);
            for number in 0..200 {
                let job = history.key(random.below(500) * 3 + worker);
                store.put(&job, "").unwrap();
                let snapshot = store.snapshot().unwrap();
                assert!(store.prefix(prefix).any(|row| row.unwrap().0 == job));
                store.delete(&job).unwrap();
                assert!(store.prefix(prefix).rev().all(|row| row.unwrap().0 != job));
                if number == 50 * (worker + 1) {
                    store.compact().unwrap();
                }
                assert!(snapshot.prefix(prefix).keys().rev().any(|key| key.unwrap() == job));
            }
        };
        thread::scope(|scope| {
            for worker in 0..3 {
                scope.spawn(move || work(worker));
            }
        });
    }
}
