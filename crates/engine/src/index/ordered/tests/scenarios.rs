//! Scenarios for the list of runs: keys with many versions, the versions that merges drop, removed segments,
//! stale cursors, and the size of records.
//!
//! A `Pair` is a list of runs together with a model, and its `check` methods compare the two. `Log` is a fake
//! log that holds only keys. The tests use long keys where the index must read the log.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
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

/// The bounds of a full scan.
const ALL_KEYS: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Unbounded, Bound::Unbounded);

/// Merges until at most one current run is left.
fn merge_fully(pair: &Pair) {
    while pair.maintain(Effort::Full) {}
}

/// Writes an entry for each key into the log, and returns their records.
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
        let mut cursor: Cursor = runs.cursor(None, &log, ALL_KEYS, direction);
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
    // The write buffer takes 256 records while it is read, so 500 commits cause one flush.
    for number in 0..500 {
        put(&mut pair, number);
        pair.check();
        assert!(pair.runs.size().runs <= 1, "{:?}", pair.runs.size());
    }
    // Without a reader in between, the buffer grows long.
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
        // Four runs have 200 to 203 versions of the hot key, 806 in all. Other keys lie on both sides of it.
        let neighbours = [b"a".to_vec(), [&hot[..], b"\0"].concat(), [&hot[..], b"z"].concat()];
        for round in 0..4 {
            let mut keys = vec![(hot.clone(), VALUE); 200 + round];
            keys.extend(neighbours.iter().map(|key| (key.clone(), VersionKind::Tombstone)));
            pair.push(&keys);
        }

        // The second pass sees the result of two relocations and a full merge.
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
            // Move an old version and a recent version.
            pair.relocate(&hot, 777);
            pair.relocate(&hot, 3);
            merge_fully(&pair);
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
    let [(tombstone, _), (middle, _), (oldest, _)] = pair.keys[&key][..] else { panic!("three versions") };

    // The oldest version must stay, so the tombstone stays too, although no view needs it for itself.
    pair.may_go = MayGo(HashSet::from([tombstone, middle]));
    merge_fully(&pair);
    assert_eq!(pair.runs.versions(&key, &pair.log), [tombstone, oldest], "it covers a version that stays");

    // Once the oldest version may go, both are dropped.
    pair.may_go.0.insert(oldest);
    assert!(pair.maintain(Effort::Rewrite));
    assert!(pair.runs.versions(&key, &pair.log).is_empty(), "the tombstone covers nothing any more");
    assert_eq!(pair.runs.size().runs, 0, "a run without records is not kept");

    // Now any version may go. Enough tiny runs of tombstones trigger a merge, which leaves out a larger and
    // older run. That merge must keep the newest tombstone, and only the full merge drops it.
    let many: Vec<_> = (0..100).map(|number| (format!("m{number}").into_bytes(), VALUE)).collect();
    pair.push(&many);
    pair.may_go.0.extend((1..1000).map(Address::new));
    for _ in 0..TINY_FAN_IN {
        pair.push(&[(key.clone(), VersionKind::Tombstone)]);
    }
    let (newest, _) = pair.keys[&key][0];
    assert_eq!(pair.runs.versions(&key, &pair.log), [newest], "an older run may hold what it covers");
    merge_fully(&pair);
    assert!(pair.runs.versions(&key, &pair.log).is_empty());
    pair.check();
}

#[test]
fn records_of_removed_segments_are_skipped_and_dropped() {
    // The keys form two groups. Within a group they differ only after their stored parts, so comparisons read
    // the log. Three runs take every third key each.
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

    // Remove about a third of the entries from the log, without telling the runs.
    let mut random = Random::new(5);
    let mut remaining = Vec::new();
    for (key, address) in addresses {
        if random.index(3) == 0 {
            log.remove(address);
        } else {
            remaining.push((key, address));
        }
    }
    remaining.sort();

    let scan = |direction: Direction| {
        let mut cursor = runs.cursor(None, &log, ALL_KEYS, direction);
        let mut rows = Vec::new();
        while let Some(mut row) = cursor.next(&runs, &log).unwrap() {
            match log.key_at(row.address) {
                Some(key) => rows.push((key, row.address)),
                None => assert_eq!(cursor.recheck(&runs, &mut row), Recheck::Dead),
            }
        }
        rows
    };
    // Scans and lookups find exactly the remaining keys, before and after the merge.
    for _ in 0..2 {
        assert!(scan(Direction::Forward) == remaining);
        let mut backward = scan(Direction::Backward);
        backward.reverse();
        assert!(backward == remaining);
        for (key, address) in &remaining {
            assert!(runs.versions(key, &log).contains(address));
        }
        while runs.maintain(&log, &KeepAll, Effort::Full) {}
    }
    assert!(runs.size().records < 300, "a merge that reads the entries notices: {:?}", runs.size());
}

/// Relocations reach only the runs in the list. A cursor is stale if its runs were merged and an entry then
/// moved.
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
    // A third run has all keys again. So each long key is in two runs, and the cursor must read it from the
    // log.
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

    // While its runs are in the list, the cursor learns the new addresses.
    let mut cursor = runs.cursor(None, &log, ALL_KEYS, Direction::Forward);
    let mut first: Row = cursor.next(&runs, &log).unwrap().unwrap();
    move_all();
    assert_eq!(cursor.recheck(&runs, &mut first), Recheck::Moved);
    assert_eq!(log.key_at(first.address).as_ref(), Some(&keys[0]));
    assert!(cursor.next(&runs, &log).unwrap().unwrap().is_same_key, "the run shows relocations");

    // After a merge it does not. Each further row is stale, until the cursor needs a key from the log and
    // fails.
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

    // A new cursor continues after the last key that was read.
    let mut cursor =
        runs.cursor(None, &log, (Bound::Excluded(&keys[0]), Bound::Unbounded), Direction::Forward);
    assert_eq!(log.key_at(cursor.next(&runs, &log).unwrap().unwrap().address).as_ref(), Some(&keys[1]));
}

/// A merge filter that relocates entries when the merge first meets a key with two versions.
struct Relocating<'a> {
    /// The number of relocations.
    moves: usize,
    runs: &'a RunList,
    log: &'a Log,
    keys: &'a [Vec<u8>],
    /// The address of the newest version of each key.
    newest: RefCell<Vec<Address>>,
    /// How often the merge has called `superseded`.
    calls: Cell<usize>,
}

impl MergeFilter for Relocating<'_> {
    fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
        let earlier_calls = self.calls.replace(self.calls.get() + 1);
        let moves = if earlier_calls == 0 { self.moves } else { 0 };
        let mut newest = self.newest.borrow_mut();
        for step in 0..moves {
            // Move every fourteenth key. With few keys this wraps around, and so reaches both the merged and
            // the unmerged half.
            let number = step * 7 % (self.keys.len() / 2) * 2;
            let to = self.log.append(&self.keys[number]);
            assert!(self.runs.relocate([(&self.keys[number][..], newest[number], to)], self.log) == 1);
            self.log.remove(newest[number]);
            newest[number] = to;
        }
        SeenBy::Current
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }
}

#[test]
fn relocations_in_the_middle_of_a_merge_reach_the_new_run() {
    // A merge replays up to 64 relocations under the lock, and more of them before it takes the lock.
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

        // One run has all keys. An older run has only the middle key, so the filter is called in the middle.
        let versions = records(&log, &keys.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let newest = versions.iter().map(|(_, address, _)| *address).collect();
        let middle = keys.len() / 2;
        let older = records(&log, &[&keys[middle]]);
        runs.push(older.iter().rev().copied(), &log, &KeepAll);
        runs.push(versions.iter().rev().copied(), &log, &KeepAll);
        let (_, older_address, _) = older[0];

        let newest = RefCell::new(newest);
        let filter = Relocating { moves, runs: &runs, log: &log, keys: &keys, newest, calls: Cell::new(0) };
        assert!(runs.maintain(&log, &filter, Effort::Full));
        assert_eq!(filter.calls.get(), 1, "it was asked once");

        let newest = filter.newest.into_inner();
        for (number, key) in keys.iter().enumerate() {
            let mut expected = vec![newest[number]];
            if number == middle {
                expected.push(older_address);
            }
            assert_eq!(runs.versions(key, &log), expected, "{shape:?} {number}");
        }
    }
}

#[test]
fn a_record_takes_28_bytes_at_most_and_neither_merges_nor_seeks_read_the_log() {
    // Random keys of 16 bytes share almost nothing. The paths are much longer, but share long prefixes.
    let shapes: [fn(u64) -> Vec<u8>; 2] = [
        |number| Random::new(number).bytes(16),
        |number| {
            let user = Random::new(number % 3000).bits();
            format!("tenant/{:03}/user/{user:016x}/order/{:08}", number % 100, number / 3000).into_bytes()
        },
    ];
    for make_key in shapes {
        let mut pair = Pair::default();
        for batch in 0..30 {
            pair.push(&Vec::from_iter((0..1000).map(|row| (make_key(batch * 1000 + row), VALUE))));
        }
        merge_fully(&pair);
        let size: Size = pair.runs.size();
        assert!(size.bytes <= size.records * 28, "{size:?}");
        for (key, versions) in &pair.keys {
            let (address, _) = versions[0];
            assert_eq!(pair.runs.versions(key, &pair.log), [address]);
        }
        assert_eq!(pair.log.take_reads(), 0);
    }
}

#[test]
fn long_keys_do_not_fill_the_memory() {
    // Both kinds of key have about 3,000 bytes. Keys that begin alike share all 127 stored bytes, so a block
    // stores these bytes once. Random keys take them in each record.
    let alike: fn(u64) -> Vec<u8> = |number| [&[7; 3000][..], &number.to_le_bytes()].concat();
    let random: fn(u64) -> Vec<u8> = |number| Random::new(number).bytes(3000);
    for (make_key, record_bytes_max) in [(alike, 21), (random, 140)] {
        let mut pair = Pair::default();
        for half in 0..2 {
            pair.push(&Vec::from_iter((0..500).map(|row| (make_key(2 * row + half), VALUE))));
        }
        merge_fully(&pair);
        let size = pair.runs.size();
        assert!(size.bytes <= size.records * record_bytes_max, "{size:?}");

        // A relocation needs at most one binary search among the 1,000 keys in the log.
        pair.log.take_reads();
        pair.relocate(&make_key(777), 0);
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
        let mut cursor = runs.cursor(None, &log, ALL_KEYS, direction);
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
            expected.push((key.clone(), Reverse(log.append(&key))));
        }
        // This is the order of a run: by key, and the newest version first.
        expected.sort();

        // The builder must cope with wrong estimates: too many records, and no bytes of keys.
        let mut run = RunBuilder::new(3 * count, 0, Scratch::unbounded());
        for (key, Reverse(address)) in &expected {
            run.push((key, *address, VALUE));
        }
        let runs = RunList::of([run.finish()]);
        let mut pair = Pair { runs, log, ..Pair::default() };
        for (key, Reverse(address)) in expected {
            pair.keys.entry(key).or_default().push((address, VALUE));
        }
        pair.check();
        pair.check_at_random(&mut random, shape, 7000, 10);
    }
}

/// A filter for one key. Older views still see the version just below `newest`, and no view sees the versions
/// below that. A version whose entry was removed hides nothing, as in the real filter.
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

/// A version whose segment was removed hides nothing. The version below it must still move to the history
/// run. In the current run, it would come before a newer version in the history run, which older views would
/// then miss.
#[test]
fn versions_stay_in_order_when_some_move_to_the_history_and_others_are_gone() {
    for key in [&b"key"[..], &[7; 200]] {
        let runs = RunList::default();
        let log = Log::default();
        // Four runs have one version each. `versions` has the oldest first, and the two oldest lose their
        // entries.
        let mut versions: Vec<Address> = Vec::new();
        for _ in 0..4 {
            let address = log.append(key);
            runs.push([(key, address, VALUE)].into_iter(), &log, &KeepAll);
            versions.push(address);
        }
        for gone in &versions[..2] {
            log.remove(*gone);
        }

        let replaced = Replaced { log: &log, newest: versions[3] };
        assert!(runs.maintain(&log, &replaced, Effort::MoveHistory));
        let found: Vec<Address> = runs.versions(key, &log);
        assert_eq!(found[..2], [versions[3], versions[2]]);
        assert_eq!(runs.current().records, 1, "the others are seen by older views alone, if by any");
    }
}

/// No view at or after the *cutoff* of a history run reads that run. A rewrite may wait for a merge with a
/// later cutoff than its own. It must then keep the later cutoff, or snapshots between the two would lose
/// their keys.
#[test]
fn f12_a_rewrite_with_an_older_cutoff_hides_nothing_from_later_views() {
    use crate::index::View;

    /// A filter with this cutoff, which moves every replaced version to the history run.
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

    // View 1 still reads the history run as well as the current run. View 2 reads only the current run.
    let runs_seen_at = |at| runs.all().iter().filter(|run| run.is_seen_at(Some(&view(at)))).count();
    assert_eq!(runs_seen_at(1), 2);
    assert_eq!(runs_seen_at(2), 1);
}
