//! Scenarios: keys with many versions, the versions that merges drop, removed segments, stale cursors, and
//! the size of records.

use std::cell::RefCell;
use std::collections::HashSet;
use std::ops::Bound;

use pentad_testkit::Random;

use super::log::{Log, SHAPES, Shape, VALUE};
use super::model::{MayGo, Pair};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::VersionKind;
use crate::index::ordered::cursor::{Cursor, Recheck, Row, Stale};
use crate::index::ordered::list::{Effort, RunList, Size};
use crate::index::ordered::merge::schedule::TINY_FAN_IN;
use crate::index::ordered::merge::{Direction, KeepAll, MergeFilter, SeenBy};
use crate::index::ordered::run::RunBuilder;

fn settle(pair: &Pair) {
    while pair.maintain(Effort::Full) {}
}

fn records<'a>(log: &Log, keys: &[&'a [u8]]) -> Vec<(&'a [u8], Address, VersionKind)> {
    keys.iter().map(|key| (*key, log.append(key), VALUE)).collect()
}

#[test]
fn nothing_is_found_in_an_empty_list_and_an_empty_push_changes_nothing() {
    let runs = RunList::default();
    let log = Log::default();
    runs.push(std::iter::empty(), &log, &KeepAll);
    assert_eq!(runs.size().runs, 0);
    assert!(runs.versions(b"", &log).is_empty());
    for direction in [Direction::Forward, Direction::Backward] {
        let mut cursor: Cursor = runs.cursor(None, &log, (Bound::Unbounded, Bound::Unbounded), direction);
        assert_eq!(cursor.next(&runs, &log), Ok(None));
        assert_eq!(cursor.at_distance(0), None);
        assert_eq!(cursor.ahead(9).count(), 0);
    }
    assert!(!runs.maintain(&log, &KeepAll, Effort::Rewrite));
}

#[test]
fn small_commits_share_a_run_although_a_reader_follows_each() {
    let mut pair = Pair { is_buffered: true, ..Pair::default() };
    let put = |pair: &mut Pair, number: usize| pair.push(&[((number % 7).to_string().into(), VALUE)]);
    for number in 0..500 {
        put(&mut pair, number);
        pair.check();
        assert!(pair.runs.size().runs <= 1, "{:?}", pair.runs.size());
    }
    // These fill the buffer twice.
    for number in 0..600 {
        put(&mut pair, number);
    }
    pair.check();
}

#[test]
fn versions_of_one_key_fill_many_blocks_and_stay_together() {
    let long = [vec![b'm'; 300], b"long".to_vec()].concat();
    for hot in [b"m".to_vec(), b"mmmmmmmm".to_vec(), b"mmmmmmmmmmmmmmmmmm".to_vec(), long] {
        let mut pair = Pair::default();
        let neighbours = [b"a".to_vec(), [&hot[..], b"\0"].concat(), [&hot[..], b"z"].concat()];
        for round in 0..4 {
            let mut keys = vec![(hot.clone(), VALUE); 200 + round];
            keys.extend(neighbours.iter().map(|key| (key.clone(), VersionKind::Tombstone)));
            pair.push(&keys);
        }
        for _ in 0..2 {
            pair.check();
            assert_eq!(pair.runs.versions(&hot, &pair.log).len(), 806);
            for bound in [Bound::Included(&hot[..]), Bound::Excluded(&hot[..])] {
                for direction in [Direction::Forward, Direction::Backward] {
                    pair.check_range(bound, Bound::Unbounded, direction);
                    pair.check_range(Bound::Unbounded, bound, direction);
                    pair.check_range(bound, Bound::Included(&hot), direction);
                }
            }
            pair.relocate(&hot, 777);
            pair.relocate(&hot, 3);
            settle(&pair);
        }
        assert_eq!(pair.runs.size().runs, 1);
    }
}

#[test]
fn a_merge_drops_replaced_versions_and_tombstones_only_with_the_oldest_run() {
    let mut pair = Pair::default();
    let key = b"key".to_vec();
    for kind in [VALUE, VALUE, VersionKind::Tombstone] {
        pair.push(&[(key.clone(), kind)]);
    }
    let [tombstone, middle, oldest] = pair.keys[&key][..] else { panic!("three versions") };
    pair.may_go = MayGo(HashSet::from([tombstone.0, middle.0]));
    settle(&pair);
    assert_eq!(
        pair.runs.versions(&key, &pair.log),
        [tombstone.0, oldest.0],
        "it covers a version that stays"
    );

    pair.may_go.0.insert(oldest.0);
    assert!(pair.maintain(Effort::Rewrite));
    assert!(pair.runs.versions(&key, &pair.log).is_empty(), "the tombstone covers nothing any more");
    assert_eq!(pair.runs.size().runs, 0, "a run without records is not kept");

    // The same tombstone, with a larger and older run that the merge does not include.
    let many: Vec<_> = (0..100).map(|number| (format!("m{number}").into_bytes(), VALUE)).collect();
    pair.push(&many);
    pair.may_go.0.extend((1..1000).map(Address::new));
    for _ in 0..TINY_FAN_IN {
        pair.push(&[(key.clone(), VersionKind::Tombstone)]);
    }
    let newest = pair.keys[&key][0];
    assert_eq!(pair.runs.versions(&key, &pair.log), [newest.0], "an older run may hold what it covers");
    settle(&pair);
    assert!(pair.runs.versions(&key, &pair.log).is_empty());
    pair.check();
}

#[test]
fn records_of_removed_segments_are_skipped_and_dropped() {
    // The keys differ only after their stored parts, so every comparison reads the log.
    let keys: Vec<Vec<u8>> = (0..300)
        .map(|number| format!("{}{}{number:04}", number / 150, "x".repeat(300)).into_bytes())
        .collect();
    let runs = RunList::default();
    let log = Log::default();
    let mut addresses = Vec::new();
    for part in 0..3 {
        let part: Vec<&[u8]> = keys.iter().skip(part).step_by(3).map(Vec::as_slice).collect();
        let records = records(&log, &part);
        runs.push(records.iter().rev().copied(), &log, &KeepAll);
        addresses.extend(records.iter().map(|(key, address, _)| (key.to_vec(), *address)));
    }
    let mut random = Random::new(5);
    let mut gone = Vec::new();
    let mut left = Vec::new();
    for (key, address) in addresses {
        if random.index(3) == 0 {
            log.remove(address);
            gone.push((key, address));
        } else {
            left.push((key, address));
        }
    }
    left.sort();
    let scan = |direction: Direction| {
        let mut cursor = runs.cursor(None, &log, (Bound::Unbounded, Bound::Unbounded), direction);
        let mut rows = Vec::new();
        while let Some(mut row) = cursor.next(&runs, &log).unwrap() {
            match log.key_at(row.address) {
                Some(key) => rows.push((key, row.address)),
                None => assert_eq!(cursor.recheck(&runs, &mut row), Recheck::Dead),
            }
        }
        rows
    };
    for _ in 0..2 {
        assert!(scan(Direction::Forward) == left);
        let mut backward = scan(Direction::Backward);
        backward.reverse();
        assert!(backward == left);
        for (key, address) in &left {
            assert!(runs.versions(key, &log).contains(address));
        }
        while runs.maintain(&log, &KeepAll, Effort::Full) {}
    }
    assert!(runs.size().records < 300, "a merge that reads the entries notices: {:?}", runs.size());
}

#[test]
fn a_cursor_reports_that_it_is_stale_and_rechecks_a_row() {
    let runs = RunList::default();
    let log = Log::default();
    let keys: Vec<Vec<u8>> =
        (0..40).map(|number| format!("{number:02} {}", "x".repeat(200)).into_bytes()).collect();
    for part in 0..2 {
        let part: Vec<&[u8]> = keys.iter().skip(part).step_by(2).map(Vec::as_slice).collect();
        runs.push(records(&log, &part).iter().rev().copied(), &log, &KeepAll);
    }
    // Two runs with the same keys as well, so that heads tie and the log is asked.
    let all: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    runs.push(records(&log, &all).iter().rev().copied(), &log, &KeepAll);
    let move_all = || {
        for key in &keys {
            for from in runs.versions(key, &log) {
                let to = log.append(key);
                assert!(runs.relocate([(&key[..], from, to)], &log) == 1);
                log.remove(from);
            }
        }
    };
    let mut cursor = runs.cursor(None, &log, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
    let mut first: Row = cursor.next(&runs, &log).unwrap().unwrap();
    move_all();
    assert_eq!(cursor.recheck(&runs, &mut first), Recheck::Moved);
    assert_eq!(log.key_at(first.address).as_ref(), Some(&keys[0]));
    assert!(cursor.next(&runs, &log).unwrap().unwrap().is_same_key, "the run shows relocations");

    while runs.maintain(&log, &KeepAll, Effort::Full) {}
    move_all();
    let mut outcome = Ok(());
    for _ in 0..keys.len() * 2 {
        match cursor.next(&runs, &log) {
            Ok(Some(mut row)) => assert_eq!(cursor.recheck(&runs, &mut row), Recheck::Stale),
            Ok(None) => panic!("rows are missing"),
            Err(stale) => {
                outcome = Err(stale);
                break;
            }
        }
    }
    assert_eq!(outcome, Err(Stale));
    let mut cursor =
        runs.cursor(None, &log, (Bound::Excluded(&keys[0]), Bound::Unbounded), Direction::Forward);
    assert_eq!(log.key_at(cursor.next(&runs, &log).unwrap().unwrap().address).as_ref(), Some(&keys[1]));
}

/// A merge filter that relocates entries in the middle of the merge.
struct Relocating<'a> {
    /// The number of relocations at a time.
    moves: usize,
    runs: &'a RunList,
    log: &'a Log,
    keys: &'a [Vec<u8>],
    newest: RefCell<Vec<Address>>,
}

impl MergeFilter for Relocating<'_> {
    fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
        let mut newest = self.newest.borrow_mut();
        let moves = if newest.len() == self.keys.len() { self.moves } else { 0 };
        // Move some keys twice, in both the merged half and the unmerged half.
        for number in (0..moves).map(|step| step * 7 % (self.keys.len() / 2) * 2) {
            let to = self.log.append(&self.keys[number]);
            assert!(self.runs.relocate([(&self.keys[number][..], newest[number], to)], self.log) == 1);
            self.log.remove(newest[number]);
            newest[number] = to;
        }
        newest.push(Address::new(1));
        SeenBy::Current
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }
}

#[test]
fn relocations_in_the_middle_of_a_merge_reach_the_new_run() {
    // A few relocations are replayed under the lock, and more of them before it is taken.
    for (shape, moves) in
        [(Shape::Random, 150), (Shape::User, 20), (Shape::Path, 20), (Shape::Path, 150), (Shape::Far, 20)]
    {
        let runs = RunList::default();
        let log = Log::default();
        let mut random = Random::new(3);
        let mut keys: Vec<_> = (0..6000).map(|_| shape.key(&mut random, 100_000)).collect();
        keys.sort();
        keys.dedup();
        keys.truncate(keys.len() / 2 * 2);
        let versions = records(&log, &keys.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let newest = versions.iter().map(|(_, address, _)| *address).collect();
        let middle = keys.len() / 2;
        let older = records(&log, &[&keys[middle]]);
        runs.push(older.iter().rev().copied(), &log, &KeepAll);
        runs.push(versions.iter().rev().copied(), &log, &KeepAll);
        let restless =
            Relocating { moves, runs: &runs, log: &log, keys: &keys, newest: RefCell::new(newest) };
        assert!(runs.maintain(&log, &restless, Effort::Full));
        let newest = restless.newest.into_inner();
        assert_eq!(newest.len(), keys.len() + 1, "it was asked once");
        for (number, key) in keys.iter().enumerate() {
            let mut expected = vec![newest[number]];
            if number == middle {
                expected.push(older[0].1);
            }
            assert_eq!(runs.versions(key, &log), expected, "{shape:?} {number}");
        }
    }
}

#[test]
fn a_record_takes_28_bytes_at_most_and_neither_merges_nor_seeks_read_the_log() {
    let shapes: [fn(u64) -> Vec<u8>; 2] = [
        |number| Random::new(number).bytes(16),
        |number| {
            let user = Random::new(number % 3000).bits();
            format!("tenant/{:03}/user/{user:016x}/order/{:08}", number % 100, number / 3000).into_bytes()
        },
    ];
    for key in shapes {
        let mut pair = Pair::default();
        for batch in 0..30 {
            pair.push(&Vec::from_iter((0..1000).map(|row| (key(batch * 1000 + row), VALUE))));
        }
        settle(&pair);
        let size: Size = pair.runs.size();
        assert!(size.bytes <= size.records * 28, "{size:?}");
        for (key, versions) in &pair.keys {
            assert_eq!(pair.runs.versions(key, &pair.log), [versions[0].0]);
        }
        assert_eq!(pair.log.take_reads(), 0);
    }
}

#[test]
fn long_keys_do_not_fill_the_memory() {
    let alike: fn(u64) -> Vec<u8> = |number| [&[7; 3000][..], &number.to_le_bytes()].concat();
    for (key, bytes_max) in [(alike, 21), (|number| Random::new(number).bytes(3000), 140)] {
        let mut pair = Pair::default();
        for half in 0..2 {
            pair.push(&Vec::from_iter((0..500).map(|row| (key(2 * row + half), VALUE))));
        }
        settle(&pair);
        let size = pair.runs.size();
        assert!(size.bytes <= size.records * bytes_max, "{size:?}");
        pair.log.take_reads();
        pair.relocate(&key(777), 0);
        assert!(pair.log.take_reads() <= 12);
        pair.check();
    }
}

#[test]
fn a_lookahead_returns_the_next_addresses_without_advancing() {
    let runs = RunList::default();
    let log = Log::default();
    let keys: Vec<Vec<u8>> = (0..200).map(|number| format!("{number:03}").into_bytes()).collect();
    let records = records(&log, &keys.iter().map(Vec::as_slice).collect::<Vec<_>>());
    runs.push(records.iter().rev().copied(), &log, &KeepAll);
    let mut expected: Vec<Address> = records.iter().map(|(_, address, _)| *address).collect();
    for direction in [Direction::Forward, Direction::Backward] {
        let mut cursor = runs.cursor(None, &log, (Bound::Unbounded, Bound::Unbounded), direction);
        for at in 0..expected.len() {
            let end = expected.len().min(at + 16);
            assert_eq!(cursor.ahead(16).collect::<Vec<_>>(), expected[at..end]);
            assert_eq!(cursor.at_distance(15), expected.get(at + 15).copied());
            assert_eq!(cursor.next(&runs, &log).unwrap().unwrap().address, expected[at]);
        }
        expected.reverse();
    }
}

#[test]
fn entries_of_every_shape_are_built_into_a_run() {
    for shape in SHAPES {
        let mut random = Random::new(21);
        let count = if shape == Shape::Longest { 60 } else { 9000 };
        let log = Log::default();
        let mut expected = Vec::new();
        for _ in 0..count {
            let key = shape.key(&mut random, 7000);
            expected.push((key.clone(), std::cmp::Reverse(log.append(&key))));
        }
        expected.sort();
        // The builder knows only a bound of the count.
        let mut run = RunBuilder::new(3 * count, 0, Scratch::unbounded());
        for (key, address) in expected.iter() {
            run.push((key, address.0, VALUE));
        }
        let runs = RunList::of([run.finish()]);
        let mut pair = Pair { runs, log, ..Pair::default() };
        for (key, address) in expected {
            pair.keys.entry(key).or_default().push((address.0, VALUE));
        }
        pair.check();
        pair.check_at_random(&mut random, shape, 7000, 10);
    }
}

/// A filter for versions that only older views see. The segments of some were removed.
struct Replaced<'a> {
    log: &'a Log,
    newest: Address,
}

impl MergeFilter for Replaced<'_> {
    fn superseded(&self, newer: Address, _older: Address) -> SeenBy {
        match self.log.key_at(newer) {
            None => SeenBy::Current,
            Some(_) if newer == self.newest => SeenBy::Older,
            Some(_) => SeenBy::Nobody,
        }
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }
}

/// A version whose segment was removed hid nothing, so an older version stayed in the current run. It then
/// came before a newer version in the history run, which older views no longer found.
#[test]
fn versions_stay_in_order_when_some_move_to_the_history_and_others_are_gone() {
    for key in [&b"key"[..], &[7; 200]] {
        let runs = RunList::default();
        let log = Log::default();
        let versions: Vec<Address> = (0..4)
            .map(|_| {
                let record = records(&log, &[key]);
                runs.push(record.iter().rev().copied(), &log, &KeepAll);
                record[0].1
            })
            .collect();
        for gone in versions[..2].iter() {
            log.remove(*gone);
        }
        let replaced = Replaced { log: &log, newest: versions[3] };
        assert!(runs.maintain(&log, &replaced, Effort::MoveHistory));
        let found: Vec<Address> = runs.versions(key, &log);
        assert_eq!(found[..2], [versions[3], versions[2]]);
        assert_eq!(runs.current().records, 1, "the others are seen by older views alone, if by any");
    }
}

/// A rewrite waited for a merge with a later cutoff view than its own. It then hid the versions of that merge
/// from its own cutoff on, and snapshots between the two views lost their keys.
#[test]
fn f12_a_rewrite_with_an_older_cutoff_hides_nothing_from_later_views() {
    use crate::index::View;

    struct CutoffAt(View);

    impl MergeFilter for CutoffAt {
        fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
            SeenBy::Older
        }

        fn ended(&self, address: Address, _kind: VersionKind) -> Option<SeenBy> {
            KeepAll.ended(address, VALUE)
        }

        fn cutoff(&self) -> View {
            self.0
        }
    }

    let view = |sequence| View { sequence: crate::Sequence(sequence), ..View::default() };
    let log = Log::default();
    let runs = RunList::default();
    for _ in 0..2 {
        runs.push(records(&log, &[b"key"]).into_iter(), &log, &KeepAll);
    }
    runs.maintain(&log, &CutoffAt(view(2)), Effort::MoveHistory);
    runs.maintain(&log, &CutoffAt(view(1)), Effort::Rewrite);
    let seen = |at| runs.all().iter().filter(|run| run.is_seen_at(Some(&view(at)))).count();
    assert_eq!((seen(1), seen(2)), (2, 1));
}
