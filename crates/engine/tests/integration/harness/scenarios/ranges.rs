//! Range deletes by a single tombstone, mixed with puts in the same and in other commits, and interrupted at
//! any moment. No deleted key comes back and no other key disappears: in current reads, snapshots, older
//! sequences, the batch log and watches.
//!
//! Invariant: the model is one ordered map per commit, and the store's sequence selects the map to compare.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::{
    Batch, Durability, Error, ErrorKind, Expect, Expiry, Options, Retention, Sequence, Snapshot, Store,
    Timestamp, Value, WatchEvent, WatchFilter,
};

use crate::harness::world::STORE;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

const START_NS: u64 = 77;
const KEYS: u64 = 30;

enum Change {
    Put(Vec<u8>, Vec<u8>),
    /// With a deadline that is never reached.
    PutExpiring(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    DeleteRange(Vec<u8>, Vec<u8>),
    DeletePrefix(Vec<u8>),
}

fn key(rng: &mut Rng) -> Vec<u8> {
    let number = rng.below(KEYS);
    // Some keys share a prefix longer than the part of a key in an index record.
    let stem = if number.is_multiple_of(3) { "a long beginning of many keys" } else { "k" };
    format!("{stem} {number:02}").into_bytes()
}

fn changes(rng: &mut Rng) -> Vec<Change> {
    let count = 1 + rng.below(5);
    let change = |_| match rng.below(10) {
        0 => Change::DeleteRange(key(rng), key(rng)),
        1 => Change::DeletePrefix(if rng.chance(500) { b"k 1".to_vec() } else { b"a".to_vec() }),
        2 | 3 => Change::Delete(key(rng)),
        kind => {
            let mut value = vec![0; if rng.chance(80) { 1_500 } else { 1 + rng.index(60) }];
            rng.fill(&mut value);
            if kind == 4 { Change::PutExpiring(key(rng), value) } else { Change::Put(key(rng), value) }
        }
    };
    (0..count).map(change).collect()
}

fn batch_of(changes: &[Change]) -> Batch {
    let mut batch = Batch::new();
    // Force a sequence for every commit, because the model counts sequences.
    batch.always();
    for change in changes {
        match change {
            Change::Put(key, value) => batch.put(key, value.as_slice()),
            Change::PutExpiring(key, value) => {
                batch.put_expiring(key, value.as_slice(), Expiry::At(Timestamp(u64::MAX - 1)))
            }
            Change::Delete(key) => batch.delete(key),
            Change::DeleteRange(from, to) => batch.delete_range(from.as_slice()..to.as_slice()),
            Change::DeletePrefix(prefix) => batch.delete_prefix(prefix),
        };
    }
    batch
}

/// Applies the changes to `rows` and returns the number of deleted keys.
fn apply(changes: &[Change], rows: &mut Rows) -> u64 {
    let mut deleted = 0;
    for change in changes {
        let before = rows.len();
        match change {
            Change::Put(key, value) | Change::PutExpiring(key, value) => {
                rows.insert(key.clone(), value.clone());
                continue;
            }
            Change::Delete(key) => drop(rows.remove(key)),
            Change::DeleteRange(from, to) => rows.retain(|key, _| key < from || key >= to),
            Change::DeletePrefix(prefix) => rows.retain(|key, _| !key.starts_with(prefix)),
        }
        deleted += before - rows.len();
    }
    deleted as u64
}

fn options(disk: &SimDisk, seed: u64) -> Options {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(START_NS)),
        random: Arc::new(SimRandom::new(seed)),
        background: false,
    };
    let retention = match seed % 4 {
        0 => Retention::Commits(0),
        1 => Retention::All,
        _ => Retention::Commits(6),
    };
    Options::new()
        .segment_bytes(4096)
        .checkpoint_bytes([u64::MAX, 0, 16_384][usize::try_from(seed % 3).expect("below three")])
        .whole_history(seed.is_multiple_of(5))
        .retention(retention)
        .range_tombstone_keys(1 + usize::try_from(seed % 4).expect("below four"))
        .environment(environment)
}

fn rows_of(rows: pentad_engine::Range, context: &str) -> Rows {
    let row = |row: Result<(_, Value), Error>| {
        let (key, value): (bytes::Bytes, _) = row.unwrap_or_else(|error| panic!("{context}: {error}"));
        (key.to_vec(), value.to_vec())
    };
    rows.map(row).collect()
}

fn check_view(view: &Snapshot, rows: &Rows, context: &str) {
    assert_eq!(rows_of(view.range::<&[u8]>(..), context), *rows, "{context}");
    for number in 0..KEYS {
        for key in [format!("k {number:02}"), format!("a long beginning of many keys {number:02}")] {
            let read = view.get(&key).unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(read.as_deref(), rows.get(key.as_bytes()).map(Vec::as_slice), "{context}: {key}");
        }
    }
}

/// Applies the changes that the store reports for a commit to the state before it.
fn play<'c>(changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>, rows: &mut Rows) {
    for (key, value) in changes {
        match value {
            Some(value) => drop(rows.insert(key.to_vec(), value.to_vec())),
            None => drop(rows.remove(key)),
        }
    }
}

/// The state after each commit, starting with the empty store.
struct Past(Vec<Rows>);

impl Past {
    fn newest(&self) -> usize {
        self.0.len() - 1
    }

    /// Compares the store's current and past content with the model.
    fn check(&self, store: &Store, context: &str) {
        let newest = self.newest();
        let rows = &self.0[newest];
        assert_eq!(store.sequence().0, newest as u64, "{context}: the sequence");
        assert_eq!(store.len(), rows.len() as u64, "{context}: the count of keys");
        check_view(&store.snapshot().expect("a snapshot"), rows, &format!("{context}, now"));
        for number in 0..KEYS {
            let key = format!("k {number:02}");
            let there = rows.contains_key(key.as_bytes());
            assert_eq!(store.contains_key(&key).expect("a look"), there, "{context}: {key} now");
            assert_eq!(store.get(&key).expect("a read").is_some(), there, "{context}: {key} now");
        }
        if let Some(oldest) = store.oldest_readable() {
            for sequence in oldest.0..=newest as u64 {
                let view = store.at(Sequence(sequence)).unwrap_or_else(|error| panic!("{context}: {error}"));
                let rows = &self.0[usize::try_from(sequence).expect("few commits")];
                check_view(&view, rows, &format!("{context}, as of {sequence}"));
            }
        }
        self.check_log(store, context);
    }

    fn check_log(&self, store: &Store, context: &str) {
        let Some(oldest) = store.oldest_batch() else { return };
        for record in store.commits(oldest).unwrap_or_else(|error| panic!("{context}: {error}")) {
            let record = record.unwrap_or_else(|error| panic!("{context}: {error}"));
            let at = usize::try_from(record.sequence.0).expect("few commits");
            let mut rows = self.0[at - 1].clone();
            play(record.changes.iter().map(|(key, value)| (&key[..], value.as_deref())), &mut rows);
            assert_eq!(rows, self.0[at], "{context}: what the batch log says of commit {at}");
        }
        let watch =
            store.watch(WatchFilter::All, oldest).unwrap_or_else(|error| panic!("{context}: {error}"));
        let begins = store.oldest_readable().map_or(u64::MAX, |oldest| oldest.0);
        let mut watch = if begins <= oldest.0 { watch.with_previous() } else { watch };
        let mut rows = self.0[usize::try_from(oldest.0 - 1).expect("few commits")].clone();
        while let Some(event) = watch.try_next().unwrap_or_else(|error| panic!("{context}: {error}")) {
            let WatchEvent::Commit(commit) = event else {
                panic!("{context}: nothing expires here: {event:?}")
            };
            for change in &commit.changes {
                if begins <= oldest.0 {
                    let held = rows.get(&change.key[..]).map(Vec::as_slice);
                    assert_eq!(change.previous.as_deref(), held, "{context}: before {:?}", commit.sequence);
                }
                play([(&change.key[..], change.value.as_deref())].into_iter(), &mut rows);
            }
            let at = usize::try_from(commit.sequence.0).expect("few commits");
            assert_eq!(rows, self.0[at], "{context}: what a watch says of commit {at}");
        }
        assert_eq!(rows, self.0[self.newest()], "{context}: what a watch says of all commits");
    }

    /// Checks which of the possible prefixes the store holds.
    fn settle(&mut self, store: &Store, range: RangeInclusive<usize>, context: &str) {
        let held = usize::try_from(store.sequence().0).expect("few commits");
        assert!(range.contains(&held), "{context}: {held} commits, and {range:?} were possible");
        self.0.truncate(held + 1);
        self.check(store, context);
    }
}

fn maintenance(store: &Store, rng: &mut Rng) -> Result<(), Error> {
    match rng.below(5) {
        0 => store.prune(Sequence(store.sequence().0.saturating_sub(rng.below(4)))).map(drop),
        1 => store.compact().map(drop),
        2 => store.maintain(),
        3 => store.maintain_while_busy(),
        _ => store.checkpoint(),
    }
}

/// A transaction that read a range commits only if nothing was deleted from the range since.
fn check_transaction(store: &Store, past: &mut Past, rng: &mut Rng, context: &str) -> Result<bool, Error> {
    let mut transaction = store.transaction()?;
    transaction.durability(Durability::Disk);
    let read = key(rng);
    let held = transaction.get(&read)?.is_some();
    let rows = transaction.range(&b"k"[..]..&b"l"[..]).count();
    let overtaking =
        [Change::DeletePrefix(b"k".to_vec()), Change::DeleteRange(read.clone(), [&read[..], b"!"].concat())];
    let mut state = past.0[past.newest()].clone();
    let deleted = apply(&overtaking, &mut state);
    past.0.push(state.clone());
    let mut batch = batch_of(&overtaking);
    assert_eq!(store.commit(batch.durability(Durability::Disk).clone())?.deleted, deleted, "{context}");
    transaction.put("k 99", "written by a transaction");
    match transaction.commit() {
        Err(error) if error.kind() == ErrorKind::Conflict => Ok(true),
        Err(error) => Err(error),
        Ok(_) => {
            assert!(!held && rows == 0, "{context}: a transaction commits over the delete of what it read");
            state.insert(b"k 99".to_vec(), b"written by a transaction".to_vec());
            past.0.push(state);
            Ok(true)
        }
    }
}

/// Works with a store until it is interrupted. Returns the number of durable commits.
fn live(store: &Store, past: &mut Past, rng: &mut Rng, context: &str) -> usize {
    let mut durable = past.newest();
    let mut views: Vec<(Snapshot, Rows)> = Vec::new();
    for _ in 0..25 {
        let changes = changes(rng);
        let durability = if rng.chance(400) { Durability::Disk } else { Durability::Os };
        let mut batch = batch_of(&changes);
        batch.durability(durability);
        // A condition on a key that a range may have deleted earlier.
        let asked = key(rng);
        let is_there = past.0[past.newest()].contains_key(&asked);
        batch.when(&asked, if is_there { Expect::Present } else { Expect::Absent });
        let committed = store.commit(batch);
        let mut state = past.0[past.newest()].clone();
        let deleted = apply(&changes, &mut state);
        past.0.push(state);
        match committed {
            Err(_) => break,
            Ok(outcome) => {
                assert!(outcome.applied, "{context}: {} is there: {is_there}", asked.escape_ascii());
                assert_eq!(outcome.deleted, deleted, "{context}: how many keys went");
            }
        }
        if durability == Durability::Disk {
            durable = past.newest();
        }
        if rng.chance(60) {
            match check_transaction(store, past, rng, context) {
                Ok(_) => durable = past.newest(),
                Err(_) => break,
            }
        }
        if rng.chance(250)
            && let Ok(snapshot) = store.snapshot()
        {
            views.push((snapshot, past.0[past.newest()].clone()));
        }
        if rng.chance(250) && maintenance(store, rng).is_err() {
            break;
        }
        for (snapshot, rows) in &views {
            check_view(snapshot, rows, &format!("{context}, a snapshot"));
        }
        if views.len() > 2 {
            views.remove(rng.index(views.len()));
        }
        if rng.chance(150) {
            past.check(store, &format!("{context}, while open"));
        }
    }
    durable
}

/// Runs the scenario of this module.
pub(crate) fn ranges(seed: u64) {
    let mut rng = Rng::new(seed ^ 0x4a6e);
    let mut disk = SimDisk::new(seed);
    let mut past = Past(vec![Rows::default()]);
    for round in 0..4 {
        let context = format!("seed {seed}, round {round}");
        let opened = options(&disk, seed).open(STORE);
        let store = opened.unwrap_or_else(|error| panic!("{context}: {error}"));
        let newest = past.newest();
        past.settle(&store, newest..=newest, &context);
        if rng.chance(600) {
            disk.fail_after(disk.operations() + rng.below(80));
        }
        let mut durable = live(&store, &mut past, &mut rng, &context);
        let is_closed = rng.chance(400) && store.close().is_ok();
        drop(store);
        if is_closed {
            durable = past.newest();
        }
        disk = if is_closed { disk.kill() } else { disk.crash(rng.bits()) };
        let opened = options(&disk, seed).open(STORE);
        let store = opened.unwrap_or_else(|error| panic!("{context}, after the cut: {error}"));
        let context = format!("{context}, after the cut");
        past.settle(&store, durable..=past.newest(), &context);
        let report = store.verify(&mut |_| ()).unwrap_or_else(|error| panic!("{context}: {error}"));
        assert!(report.damage.is_empty(), "{context}: {:?}", report.damage);
        store.close().unwrap_or_else(|error| panic!("{context}: {error}"));
    }
}
