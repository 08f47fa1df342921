//! After a burst of writes, deletes or expiries, the index frees its memory.
//!
//! Each test first checks that the burst has really taken memory. It then collects the garbage, runs all
//! merges, and checks that only a fraction of that memory is left.

use super::store::{DELETE, NOTHING, PLAIN, Store, key, keyed, until};
use crate::numbers::Timestamp;

/// The memory that is left when all background work is done.
fn memory_after_merges(store: &Store) -> u64 {
    for _ in 0..100 {
        if !store.index.maintain(store.index.oldest_snapshot(), std::time::Duration::MAX) {
            break;
        }
    }
    store.index.memory_bytes()
}

#[test]
fn f15_a_tombstone_storm_gives_its_memory_back() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..100_000).map(key).collect();
    store.write_all(&keys, PLAIN);
    let written = store.index.memory_bytes();
    store.write_all(&keys, DELETE);
    let full = store.index.memory_bytes();
    // For each key, the garbage queue holds a replaced version in 24 bytes, and a tombstone in 32 bytes.
    assert!(full > written + 100_000 * (24 + 32), "{full} bytes do not hold what waits behind {written}");

    assert_eq!(store.collect(1, 0), NOTHING, "a view at 1 holds everything");
    assert_eq!(store.collect(2, 0).len(), 200_000);
    // The hash table does not shrink.
    let left = memory_after_merges(&store) - store.index.slots.memory_bytes();
    assert!(left < full / 16, "{left} of {full} bytes are still held");
    assert_eq!(store.index.len(Timestamp(0)), 0);
}

#[test]
fn f15_an_expiry_storm_gives_its_memory_back() {
    let mut store = Store::default();
    let empty = store.index.memory_bytes();
    let keys: Vec<_> = (0..50_000).map(key).collect();
    store.write_all(&keys, until(1000));
    let full = store.index.memory_bytes();
    // A key with its deadline takes more than 40 bytes.
    assert!(full > empty + 50_000 * 40, "{full} bytes do not hold the deadlines");

    // The keys leave the count at their deadline. They are dropped only when the oldest snapshot reaches it.
    assert_eq!(store.collect(1, 999), NOTHING);
    assert_eq!(store.index.len(Timestamp(1000)), 0);
    assert_eq!(store.collect(1, 999), NOTHING, "counted out, but a view of an earlier time still reads them");
    assert_eq!(store.get(&keys[7], 1, 999), Some(8));
    assert_eq!(store.collect(1, 1000).len(), 50_000);
    let left = memory_after_merges(&store) - empty;
    assert!(left < full / 2, "{left} of {full} bytes are still held");
}

#[test]
fn f15_a_hot_key_under_a_long_snapshot_shrinks_to_one_version() {
    const VERSIONS: u64 = 20_000;
    let mut store = Store::default();
    let empty = store.index.memory_bytes();
    for _ in 0..VERSIONS {
        store.write(&[keyed(b"hot", PLAIN)]);
    }
    let full = store.index.memory_bytes();
    // A replaced version takes more than 32 bytes: its item in the garbage queue, and its record.
    assert!(full > empty + VERSIONS * 32, "{full} bytes do not hold the versions that wait");
    assert_eq!(store.get(b"hot", VERSIONS / 2, 0), Some(VERSIONS / 2));

    // Commit n has written version n. A snapshot ten commits back keeps its own version and the ten newer
    // ones.
    assert_eq!(store.collect(VERSIONS - 10, 0).len() as u64, VERSIONS - 11);
    assert_eq!(store.get(b"hot", VERSIONS - 10, 0), Some(VERSIONS - 10));
    assert_eq!(store.collect(VERSIONS, 0).len(), 10);
    let left = memory_after_merges(&store) - empty;
    assert!(left < full / 20, "{left} of {full} bytes are still held");
    assert_eq!(store.get(b"hot", VERSIONS, 0), Some(VERSIONS));
}
