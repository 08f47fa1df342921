//! Expiry: when entries become invisible, leave the count of live keys, and are dropped. `until(t)` is a
//! value that expires at the time `t`. `reap` takes the expired keys out of the count, and returns their
//! number.

use super::store::{DELETE, NOTHING, PLAIN, Store, key, keyed, until};
use crate::format::space::Space;
use crate::index::Direction;
use crate::numbers::Timestamp;

#[test]
fn an_expired_entry_covers_what_is_older_before_and_after_collection() {
    let mut store = Store::default();
    store.write(&[keyed(b"k", PLAIN)]);
    store.write(&[keyed(b"k", until(100))]);
    assert_eq!(store.get(b"k", 2, 99), Some(2));
    assert_eq!(store.get(b"k", 2, 100), None);
    assert_eq!(store.collect(1, 100), NOTHING, "a view at 1 still reads the first one");
    assert_eq!(store.get(b"k", 1, 100), Some(1));
    assert_eq!(store.collect(2, 100), [1, 2]);
    assert_eq!(store.get(b"k", 2, 100), None);
    assert_eq!(store.rows(2, 100, Direction::Forward), Vec::<Vec<u8>>::new());
}

#[test]
fn f17_the_count_is_exact_at_every_deadline_though_nobody_touches_the_keys() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..6).map(key).collect();

    // Commit 1, at the time 50, writes five keys with these deadlines and one key without a deadline.
    let deadlines = [0, 100, 100, 200, u64::MAX];
    let mut commit: Vec<_> = deadlines.iter().zip(&keys).map(|(at, key)| keyed(key, until(*at))).collect();
    commit.push(keyed(&keys[5], PLAIN));
    store.commit(store.view(0, 50), &commit);
    assert_eq!(store.index.len(Timestamp(50)), 5, "a deadline in the past counts for nothing");
    assert_eq!(store.index.len(Timestamp(99)), 5);
    assert_eq!(store.index.reap(Timestamp(100)), 2);
    assert_eq!(store.index.len(Timestamp(100)), 3);

    // Commit 2 writes values without deadlines over an expired key, and over a key that would expire later.
    store.commit(store.view(1, 100), &[keyed(&keys[1], PLAIN), keyed(&keys[3], PLAIN)]);
    assert_eq!(store.index.len(Timestamp(100)), 4);
    assert_eq!(
        store.index.len(Timestamp(u64::MAX - 1)),
        4,
        "the old deadlines of the rewritten keys are gone"
    );

    // The last deadline passes. Every version that had a deadline is garbage then.
    assert_eq!(store.index.reap(Timestamp(u64::MAX)), 1);
    assert_eq!(store.index.len(Timestamp(u64::MAX)), 3);
    assert_eq!(store.collect(2, u64::MAX), [1, 2, 3, 4, 5]);
    assert_eq!(store.index.len(Timestamp(u64::MAX)), 3);
    assert_eq!(store.kept_names(Space::Keys).len(), 3);
}

#[test]
fn f17_a_key_that_is_rewritten_with_the_same_deadline_is_dropped_once_for_each_version() {
    let mut store = Store::default();
    store.write(&[keyed(b"k", until(100))]);
    assert_eq!(store.index.reap(Timestamp(100)), 1);
    // The second version has expired already when it is written.
    store.commit(store.view(0, 100), &[keyed(b"k", until(100))]);
    assert_eq!(store.index.len(Timestamp(100)), 0);
    assert_eq!(store.collect(2, 100), [1, 2]);

    // No leftover of those deadlines disturbs the later versions of the key.
    store.write(&[keyed(b"k", PLAIN)]);
    store.write(&[keyed(b"k", DELETE)]);
    assert_eq!(store.collect(4, 100), [3, 4]);
}

/// Compaction omits the entries that have expired at the oldest snapshot. If an expired key waited behind the
/// garbage that was queued before it, compaction would remove an entry that the index still holds.
#[test]
fn f17_an_expired_key_does_not_wait_behind_what_a_snapshot_holds() {
    let mut store = Store::default();
    store.write(&[keyed(b"expires", until(100)), keyed(b"k", PLAIN)]);
    store.write(&[keyed(b"k", PLAIN)]);
    // A snapshot at commit 1 still needs version 2, which commit 2 has replaced. The expired version 1 goes
    // nevertheless.
    assert_eq!(store.collect(1, 100), [1]);
    assert_eq!(store.collect(2, 100), [2]);
}

/// Compaction ignores snapshots when it chooses its inputs, so it may move entries that are newer than a
/// snapshot. The address of a moved entry does not tell when it was written. Such an expired entry must still
/// stay until the oldest snapshot includes its commit.
#[test]
fn f12_f17_an_expired_entry_that_was_moved_is_kept_for_the_snapshot_below_it() {
    let mut store = Store::default();
    store.write(&[keyed(b"k", PLAIN)]);
    let [second] = store.write(&[keyed(b"k", until(100))])[..] else { panic!("one entry, one version") };
    let to = store.log.copy(second.address, store.log.compacted_segment());
    assert!(store.index.relocate_one(second.address, to.address));
    assert_eq!(store.collect(1, 100), NOTHING);
    assert_eq!(store.get(b"k", 1, 100), Some(1));
    assert_eq!(store.collect(2, 100), [1, 2]);
    assert_eq!(store.get(b"k", 2, 100), None);
}
