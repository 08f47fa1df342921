//! Cursors: random moves against a sorted list, and what a cursor keeps open.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use pentad_any::keyspace::wait;
use pentad_any::{Batch, ErrorKind, KeyRange, Range, Store};
use pentad_testkit::Random;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Pair = (Vec<u8>, Vec<u8>);

#[derive(Debug)]
enum Move {
    Next,
    Prev,
    Seek(Vec<u8>),
}

/// Both kinds of cursors have calls of the same names, but share no trait.
macro_rules! mover {
    ($cursor:expr, $finish:expr) => {{
        let mut cursor = $cursor;
        move |step: &Move| {
            let row = match step {
                Move::Next => $finish(cursor.next()),
                Move::Prev => $finish(cursor.prev()),
                Move::Seek(key) => {
                    cursor.seek(key);
                    return None;
                }
            };
            row.unwrap().map(|(key, value)| (key.to_vec(), value.to_vec()))
        }
    }};
}

fn key(prefix: &str, random: &mut Random) -> Vec<u8> {
    let length = random.index(5);
    [prefix.into(), random.picks(length, &[0, b'a', b'b', u8::MAX])].concat()
}

fn bounds(prefix: &str, random: &mut Random) -> KeyRange {
    let all = if prefix.is_empty() { KeyRange::ALL } else { KeyRange::prefix(prefix) };
    let mut bound = |widest| match random.below(4) {
        0 => Bound::Included(key(prefix, random).into()),
        1 => Bound::Excluded(key(prefix, random).into()),
        _ => widest,
    };
    KeyRange { start: bound(all.start), end: bound(all.end) }
}

fn rows_in(model: &Model, bounds: &KeyRange) -> Vec<Pair> {
    model.clone().into_iter().filter(|(key, _)| bounds.holds(key)).collect()
}

/// `rows` are in the order of the cursor.
fn check_moves(
    rows: &[Pair],
    is_reverse: bool,
    random: &mut Random,
    mut apply: impl FnMut(&Move) -> Option<Pair>,
) {
    // `next` returns the row at `after`, and `prev` the one below `before`.
    let (mut before, mut after) = (rows.len(), 0);
    let mut is_forward = random.percent(50);
    let mut moves = Vec::new();
    for _ in 0..60 {
        is_forward ^= random.percent(15);
        let near = (after + random.index(8)).saturating_sub(4);
        let step = match random.below(10) {
            0 => Move::Seek(key("", random)),
            1 if near < rows.len() => Move::Seek(rows[near].0.clone()),
            _ if is_forward => Move::Next,
            _ => Move::Prev,
        };
        (before, after) = match &step {
            Move::Next => (after, rows.len().min(after + 1)),
            Move::Prev => (before.saturating_sub(1), before),
            Move::Seek(key) => {
                let at = rows.partition_point(|row| if is_reverse { row.0 > *key } else { row.0 < *key });
                (at, at)
            }
        };
        let found = apply(&step);
        moves.push(step);
        assert!(
            found.as_ref() == rows[before..after].first(),
            "{:?} after {moves:?}",
            found.map(|row| row.0)
        );
    }
}

/// The iterator may take some rows first, and the cursor has the others.
fn check_range(mut range: Range, rows: &[Pair], random: &mut Random) {
    let mut rows = rows.iter();
    while random.percent(40) {
        let (found, row) = if random.percent(50) {
            (range.next(), rows.next())
        } else {
            (range.next_back(), rows.next_back())
        };
        assert_eq!(found.map(|row| row.unwrap().0.to_vec()), row.map(|row| row.0.clone()));
    }
    check_moves(rows.as_slice(), false, random, mover!(range.cursor(), std::convert::identity));
}

fn write_some(store: &Store, prefix: &str, model: &mut Model, random: &mut Random) {
    let mut batch = Batch::new();
    for _ in 0..random.pick(&[5, 150]) {
        let key = key(prefix, random);
        if random.percent(30) {
            batch.delete(&key);
            model.remove(&key);
        } else {
            let value = random.bytes(4);
            batch.put(&key, &value);
            model.insert(key, value);
        }
    }
    store.commit(batch).unwrap();
}

/// Writes to an empty store, and checks every kind of cursor in each round.
pub(crate) fn check_history(store: &Store, prefix: &str, seed: u64, rounds: usize) {
    let random = &mut Random::new(seed);
    let mut model = Model::new();
    for _ in 0..rounds {
        write_some(store, prefix, &mut model, random);
        let bounds = bounds(prefix, random);
        let old_rows = rows_in(&model, &bounds);
        let (range, snapshot) = (store.range(bounds.clone()), store.snapshot().unwrap());
        write_some(store, prefix, &mut model, random);
        check_range(range, &old_rows, random);
        check_range(snapshot.range(bounds.clone()), &old_rows, random);

        let mut rows = rows_in(&model, &bounds);
        check_range(store.range(bounds.clone()), &rows, random);
        let stream = || store.to_async().range(bounds.clone());
        check_moves(&rows, false, random, mover!(stream().cursor(), wait));
        rows.reverse();
        check_moves(&rows, true, random, mover!(stream().rev().cursor(), wait));

        let mut transaction = store.transaction().unwrap();
        let deleted = key(prefix, random)..key(prefix, random);
        transaction.delete_range(deleted.clone());
        model.retain(|key, _| !RangeBounds::contains(&deleted, key));
        for _ in 0..random.below(20) {
            let (put, deleted) = (key(prefix, random), key(prefix, random));
            transaction.put(&put, "own").delete(&deleted);
            model.insert(put, b"own".to_vec());
            model.remove(&deleted);
        }
        check_range(transaction.range(bounds.clone()), &rows_in(&model, &bounds), random);
        transaction.commit().unwrap();
    }
}

#[test]
fn cursors_agree_with_a_sorted_list_over_long_histories() {
    for seed in 0..10 {
        let store = Store::in_memory().unwrap();
        check_history(&store, "", seed, 20);
        check_history(&store.open_namespace("named").unwrap(), "", seed, 10);
    }
}

#[test]
fn a_cursor_keeps_its_rows_through_compactions() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let random = &mut Random::new(1);
    let mut model = Model::from([(b"aaaaa long".to_vec(), crate::state::long_value())]);
    store.put("aaaaa long", crate::state::long_value()).unwrap();
    for _ in 0..5 {
        write_some(&store, "", &mut model, random);
    }
    let rows = rows_in(&model, &KeyRange::ALL);
    let mut apply = mover!(store.iter().cursor(), std::convert::identity);
    check_moves(&rows, false, &mut Random::new(2), |step| {
        if random.percent(10) {
            write_some(&store, "", &mut model, random);
            store.prune(u64::MAX).unwrap();
            store.compact().unwrap();
        }
        apply(step)
    });
}

#[test]
fn views_keep_a_directory_open_until_they_are_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Store::open(directory.path()).unwrap();
    open().put("tea", "green").unwrap();

    let snapshot = open().snapshot().unwrap();
    assert_eq!(snapshot.get("tea").unwrap().unwrap(), "green");
    let mut cursor = snapshot.iter().cursor();
    drop(snapshot);
    assert_eq!(cursor.next().unwrap().unwrap().1, b"green");
    drop(cursor);

    let keys = open().prefix("t").keys();
    assert_eq!(Vec::from_iter(keys.map(Result::unwrap)), ["tea"]);
    assert_eq!(open().len().unwrap(), 1);
}

#[test]
fn f31_a_cursor_of_a_closed_store_never_reports_the_end() {
    let store = Store::in_memory().unwrap();
    store.put("a", "").unwrap();
    store.put("b", "").unwrap();
    let mut cursor = store.iter().cursor();
    cursor.next().unwrap().unwrap();
    store.close().unwrap();
    for mut cursor in [cursor, store.iter().cursor()] {
        for _ in 0..5 {
            assert_eq!(cursor.next().unwrap_err().kind(), ErrorKind::Closed);
        }
        assert_eq!(cursor.prev().unwrap_err().kind(), ErrorKind::Closed);
    }
}

#[test]
fn f31_a_cursor_after_a_failed_iterator_never_reports_the_end() {
    let store = Store::in_memory().unwrap();
    store.put("a", "").unwrap();
    let mut transaction = store.transaction().unwrap();
    let ranges = [store.iter(), transaction.iter()];
    store.close().unwrap();
    for mut range in ranges {
        assert_eq!(range.next().unwrap().unwrap_err().kind(), ErrorKind::Closed);
        assert_eq!(range.cursor().next().unwrap_err().kind(), ErrorKind::Closed);
    }
}
