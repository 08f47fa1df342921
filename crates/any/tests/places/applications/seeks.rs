//! Restarts, repeated seeks, pops and counts in a transaction: their answers and their cost.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use pentad_any::keyspace::{Transaction, wait};
use pentad_any::{Bytes, ErrorKind, Expiry, KeyRange, Scan, Store, key_hash};
use pentad_core::draft::End;

use super::app::App;

/// Its store takes the direct path, and its probe takes the scans of all other places.
fn app(rows: i64) -> App {
    let app = App::new(Store::in_memory().unwrap().traits(), None);
    app.fill("", rows, 0);
    app
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("{number:04}"))
}

fn begin(store: &Store) -> Transaction {
    wait(Transaction::begin(Arc::clone(store.keyspace()))).unwrap().with_partial_ranges()
}

struct Draws(u64);

impl Draws {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 += 1;
        key_hash(&self.0.to_le_bytes()) % limit
    }

    fn range(&mut self) -> KeyRange {
        let mut bound = || match self.below(3) {
            0 => Bound::Unbounded,
            1 => Bound::Included(key(self.below(90))),
            _ => Bound::Excluded(key(self.below(90))),
        };
        KeyRange { start: bound(), end: bound() }
    }
}

fn rows_in(map: &BTreeMap<Bytes, Bytes>, range: &KeyRange) -> VecDeque<(Bytes, Bytes)> {
    map.clone().into_iter().filter(|(key, _)| range.holds(key)).collect()
}

#[test]
fn f16_restarts_seeks_pops_and_counts_answer_like_a_map() {
    let app = app(80);
    for number in (0..80).step_by(3) {
        app.store.delete(key(number)).unwrap();
    }
    let mut draws = Draws(0);
    for store in [&app.store, &app.probed].repeat(40) {
        let mut map = BTreeMap::from_iter(store.iter().map(Result::unwrap));
        let mut transaction = begin(store);
        let mut rows = transaction.rows(Scan::new(KeyRange::ALL));
        let mut original = map.clone();
        let mut expected = rows_in(&map, &KeyRange::ALL);
        for step in 0..300 {
            let number = draws.below(90);
            let range = draws.range();
            let is_back = draws.below(2) == 0;
            match draws.below(40) {
                0..4 => {
                    transaction.put(key(number), key(step), Expiry::Never);
                    map.insert(key(number), key(step));
                }
                4..8 => {
                    transaction.delete(key(number));
                    map.remove(&key(number));
                }
                8 => {
                    let range = KeyRange::new(key(number)..key(number + draws.below(30)));
                    map.retain(|key, _| !range.holds(key));
                    transaction.delete_range(range);
                }
                9..11 => {
                    let end = if is_back { End::Back } else { End::Front };
                    let row = wait(transaction.pop_of_prefix(b"", end)).unwrap();
                    let expected = if is_back { map.pop_last() } else { map.pop_first() };
                    assert_eq!(row.map(|row| row.into_pair()), expected);
                }
                11..13 => {
                    assert_eq!(rows_in(&map, &range).len() as u64, wait(transaction.count(range)).unwrap())
                }
                13..17 => {
                    drop(rows);
                    expected = rows_in(&map, &range);
                    original = expected.iter().cloned().collect();
                    rows = transaction.rows(Scan::new(range));
                }
                17..22 => {
                    assert_eq!(rows_in(&original, &rows.remaining()), expected);
                    expected = rows_in(&original, &range);
                    rows.restart(range);
                }
                _ if is_back => assert_eq!(
                    wait(rows.next_back()).map(|row| row.unwrap().into_pair()),
                    expected.pop_back()
                ),
                _ => assert_eq!(wait(rows.next()).map(|row| row.unwrap().into_pair()), expected.pop_front()),
            }
        }
    }
}

#[test]
fn f19_a_commit_depends_on_the_reads_before_and_after_a_restart() {
    let app = app(9);
    for store in [&app.store, &app.probed] {
        for changed in 0..9 {
            let mut transaction = begin(store);
            let mut rows = transaction.rows(Scan::new(KeyRange::ALL));
            for next in [6, 3, 8] {
                wait(rows.next()).unwrap().unwrap();
                rows.restart(KeyRange::new(key(next)..));
            }
            store.put(key(changed), "1").unwrap();
            let error = transaction.delete("result").commit_blocking().err().map(|error| error.kind());
            assert_eq!(error, [0, 6, 3].contains(&changed).then_some(ErrorKind::Conflict), "{changed}");
        }
    }
}

/// Each pop and each seek began a scan, which is a round trip on a server.
#[test]
fn f26_pops_and_seeks_keep_their_position() {
    let steps: [fn(&mut pentad_any::Transaction, u64) -> Bytes; 4] = [
        |transaction, _| transaction.pop_first("").unwrap().unwrap().0,
        |transaction, number| transaction.put(key(number + 1_000), "").pop_first("").unwrap().unwrap().0,
        |transaction, number| transaction.range(key(number)..).next().unwrap().unwrap().0,
        |transaction, _| {
            let (key, _) = transaction.first("").unwrap().unwrap();
            transaction.delete(&key);
            key
        },
    ];
    let app = app(200);
    for (at, step) in steps.into_iter().enumerate() {
        let mut transaction = app.probed.transaction().unwrap();
        for number in 0..200 {
            assert_eq!(step(&mut transaction, number), key(number));
        }
        let scans = app.counters.scans.swap(0, Relaxed);
        assert!(scans <= 4, "{scans} scans for step {at}");
    }
}
