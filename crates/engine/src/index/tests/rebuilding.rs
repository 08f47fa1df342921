//! Rebuilding the index from the log, as an open does. A rebuild must accept the entries in any order, so the
//! tests rotate the log to begin at different entries.

use super::fake_log::FakeLog;
use super::store::{DELETE, NOTHING, PLAIN, Store, flooded_hash, flooded_keys, keyed, names, until};
use crate::format::space::Space;
use crate::index::{Direction, Index, ScannedEntries};
use crate::numbers::{Sequence, Timestamp};

/// The secret of the rebuilt hash index. Any number will do.
const SECRET: u64 = 7;

/// All entries of the log, rotated to begin at entry `first`.
fn scanned(log: &FakeLog, first: usize) -> ScannedEntries {
    let mut all = log.all();
    all.rotate_left(first);
    all.iter().map(|(address, stored)| stored.scanned(*address)).collect()
}

/// Rebuilds the index for views of the newest commit only, and returns the names of the kept versions.
fn reopen(store: &mut Store, first: usize, now: Timestamp) -> Vec<u64> {
    reopen_from(store, first, Sequence(u64::MAX), now)
}

/// Rebuilds the index for views at the commit `oldest` and later, and returns the names of the kept versions.
fn reopen_from(store: &mut Store, first: usize, oldest: Sequence, now: Timestamp) -> Vec<u64> {
    let log = store.log.clone();
    let scanned = scanned(&store.log, first);
    // `Some` leaves each address as it is.
    names(|kept| store.index = Index::rebuild(SECRET, log, (scanned, Some), (oldest, now), kept))
}

#[test]
fn a_rebuild_keeps_the_newest_of_each_key_whatever_the_order() {
    let mut store = Store::default();
    // Versions 1 and 2, which the versions 3 and 4 replace.
    store.write(&[keyed(b"kept", PLAIN), keyed(b"deleted", PLAIN)]);
    let [kept] = store.write(&[keyed(b"kept", PLAIN)])[..] else { panic!("one entry, one version") };
    store.write(&[keyed(b"deleted", DELETE)]);
    // Versions 5 and 6.
    store.write(&[keyed(b"twice in a commit", DELETE), keyed(b"twice in a commit", PLAIN)]);
    // Versions 7 and 8. Version 8 has no key: its eight bytes stand for the hash under which it is stored.
    store.write(&[keyed(b"expired", until(100)), (Space::Hashes, b"deleted!", PLAIN)]);
    // A crash in the middle of a compaction leaves an entry twice. The log then has nine entries.
    store.log.copy(kept.address, store.log.compacted_segment());

    for first in 0..9 {
        assert_eq!(reopen(&mut store, first, Timestamp(100)), [3, 6, 7, 8]);
        assert_eq!(store.index.len(Timestamp(100)), 3, "expired keys are not counted");
        let rows = store.rows(5, 100, Direction::Forward);
        assert_eq!(rows, [&b"kept"[..], b"twice in a commit"]);
        let found =
            [&b"kept"[..], b"deleted", b"twice in a commit", b"expired"].map(|key| store.get(key, 5, 100));
        assert_eq!(found, [Some(3), None, Some(6), None]);
        let hash = u64::from_be_bytes(*b"deleted!");
        assert_eq!(store.index.get_hash_only(hash, store.view(5, 100)).map(|found| found.bytes), Some(8));
        assert_eq!(store.collect(5, 100), [7], "the expired one goes with the first collection");
    }
}

/// The rebuild must work with its sorted copies of the keys. In a store that is larger than memory, each read
/// of the log in key order would be a read of the disk.
#[test]
fn a_rebuild_reads_next_to_nothing_of_the_log_again() {
    const KEYS: usize = 5000;
    let mut store = Store::default();
    let keys = Vec::from_iter((0..KEYS).map(|number| format!("tenant/{}/a long path/{number}", number % 7)));
    for kind in [PLAIN, until(100)] {
        store.write(&Vec::from_iter(keys.iter().map(|key| keyed(key.as_bytes(), kind))));
    }
    let log = store.log.clone();
    let scanned = scanned(&store.log, KEYS / 2);
    let before = log.reads();
    store.index = Index::rebuild(SECRET, log, (scanned, Some), (Sequence(2), Timestamp(0)), &mut |_| {});
    let reads = store.log.reads() - before;
    assert!(reads < KEYS / 50, "{reads} reads");
    assert_eq!(store.rows(2, 0, Direction::Forward).len(), KEYS);
}

#[test]
fn a_rebuild_keeps_what_views_at_an_older_commit_see() {
    let mut store = Store::default();
    store.write(&[keyed(b"a", PLAIN), keyed(b"b", PLAIN), keyed(b"c", DELETE)]); // 1, 2, 3
    store.write(&[keyed(b"a", PLAIN), keyed(b"b", DELETE)]); // 4, 5
    store.write(&[keyed(b"a", DELETE), keyed(b"a", PLAIN), keyed(b"b", PLAIN)]); // 6, 7, 8
    store.write(&[keyed(b"a", DELETE), keyed(b"c", PLAIN)]); // 9, 10

    // The numbers above name the versions. Rebuild for the views from commit 2 on.
    for first in 0..10 {
        assert_eq!(reopen_from(&mut store, first, Sequence(2), Timestamp(0)), [4, 7, 8, 9, 10]);
        // The versions of a key at the commits 2, 3 and 4.
        let seen = |key: &[u8]| [2, 3, 4].map(|at| store.get(key, at, 0));
        assert_eq!(seen(b"a"), [Some(4), Some(7), None]);
        assert_eq!(seen(b"b"), [None, Some(8), Some(8)]);
        assert_eq!(seen(b"c"), [None, None, Some(10)]);
        assert_eq!(store.index.len(Timestamp(0)), 2);
        // The kept versions become garbage at the same commits as without a rebuild.
        assert_eq!(store.collect(2, 0), NOTHING);
        assert_eq!(store.collect(3, 0), [4]);
        assert_eq!(store.collect(4, 0), [7, 9]);
    }

    // A rebuild for all views omits only version 6.
    assert_eq!(
        reopen_from(&mut store, 0, Sequence(0), Timestamp(0)),
        [1, 2, 3, 4, 5, 7, 8, 9, 10],
        "one that a commit replaces itself is never seen"
    );
}

/// A watch finds a previous value by its position in that order.
#[test]
fn replaced_versions_are_queued_in_the_order_of_the_log_also_after_a_rebuild() {
    let mut store = Store::default();
    let first = store.write(&[keyed(b"a", PLAIN), keyed(b"b", PLAIN), keyed(b"c", PLAIN)]);
    store.write(&[keyed(b"c", PLAIN), keyed(b"new", PLAIN), keyed(b"a", DELETE), keyed(b"b", PLAIN)]);
    let expected = [2, 0, 1].map(|at| (Sequence(2), first[at].address));
    assert_eq!(store.index.replaced_since(Sequence(2), 10), expected);
    reopen_from(&mut store, 0, Sequence(0), Timestamp(0));
    assert_eq!(store.index.replaced_since(Sequence(2), 10), expected);
}

/// All keys have one hash, so they lie in a collision bucket, which must know the order of their writes.
#[test]
fn f15_a_rebuild_restores_a_collision_bucket_and_its_newest_key() {
    let mut store = Store::default();
    let keys = flooded_keys(100);
    // Written in this order, the newest is neither the first nor the last in key order.
    for key in keys[50..].iter().chain(&keys[..50]) {
        store.write(&[keyed(key, PLAIN)]);
    }
    let newest = |store: &Store| {
        let found = store.index.newest_with_hash(flooded_hash(), store.view(100, 0));
        found.map(|(_, key, _)| key.to_vec())
    };
    let before = newest(&store);
    assert_eq!(before.as_ref(), Some(&keys[49]));
    for first in [0, 33, 99] {
        reopen(&mut store, first, Timestamp(0));
        assert_eq!(newest(&store), before);
        assert!(keys.iter().all(|key| store.get(key, 100, 0).is_some()));
        assert_eq!(store.index.len(Timestamp(0)), 100);
    }
}
