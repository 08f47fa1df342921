//! Tests of the garbage queue, in which replaced versions, tombstones and expired keys wait until the oldest
//! snapshot includes their commits. The addresses are small numbers, so all lie in segment slot 0.

use super::queue::{GarbageItem, GarbageQueue};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::expiry::Deadline;
use crate::index::{CommitPosition, Extent, View};
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// A limit on the taken items that no test with a few items reaches.
const ALL: usize = 100;
/// The hash of the key of each tombstone.
const HASH: u64 = 9;

fn extent(address: u64, bytes: u64) -> Extent {
    Extent { address: Address::new(address), bytes }
}

/// A view that includes the commits up to `sequence`, and the log before the offset `tail`.
fn oldest_snapshot(sequence: u64, tail: u64) -> View {
    View { sequence: Sequence(sequence), tail: LogOffset(tail), time: Timestamp(0) }
}

/// An expired key, which the tests identify by its hash.
fn expired_key(hash: u64) -> Deadline {
    Deadline { at: Timestamp(5), hash, keyspace: Default::default() }
}

/// Removes and returns at most `limit` replaced versions that are due at a commit.
fn take_older(garbage: &mut GarbageQueue, sequence: u64, limit: usize) -> Vec<Extent> {
    let mut taken = Vec::new();
    while garbage.drop_older(Sequence(sequence), limit - taken.len(), &mut |extent| taken.push(*extent)) > 0 {
    }
    taken
}

#[test]
fn the_versions_that_a_commit_has_replaced_are_found_until_they_are_taken() {
    let mut garbage = GarbageQueue::default();
    // The commits 10, 20 and 30 each replace seven versions, which fill several chunks.
    for address in 7..28 {
        garbage.push_older(Sequence(address / 7 * 10), extent(address, 1));
    }
    take_older(&mut garbage, 10, ALL);
    garbage.relocate(Address::new(15), extent(99, 1));
    let replaced = |commit| {
        let versions = garbage.replaced_since(Sequence(commit)).take(3);
        Vec::from_iter(versions.map(|(commit, address)| (commit.0, address.get())))
    };
    assert_eq!(replaced(10), [(20, 14), (20, 99), (20, 16)]);
    assert_eq!(replaced(20), replaced(10));
    assert_eq!(replaced(25), [(30, 21), (30, 22), (30, 23)]);
    assert_eq!(replaced(40), []);
}

#[test]
fn garbage_is_taken_in_slices_up_to_the_oldest_snapshot() {
    let mut garbage = GarbageQueue::default();
    // Ten versions wait for the commits 10, 20, and so on up to 100.
    for position in 1..=10 {
        garbage.push_older(Sequence(position * 10), extent(position, position));
    }
    let take = |garbage: &mut GarbageQueue, sequence, limit| take_older(garbage, sequence, limit).len();
    assert_eq!(take(&mut garbage, 9, ALL), 0, "a view without the commit still sees what it replaced");
    // Commit 50 frees five versions, which take two slices of at most three.
    assert_eq!(take(&mut garbage, 50, 3), 3);
    assert_eq!(take(&mut garbage, 50, 3), 2);
    assert_eq!(take(&mut garbage, 50, 3), 0);
    assert_eq!(take(&mut garbage, u64::MAX, ALL), 5);
}

#[test]
fn a_relocated_version_is_found_only_at_its_new_address() {
    let mut garbage = GarbageQueue::default();
    garbage.push_older(Sequence(1), extent(1, 100));
    garbage.push_tombstone(Sequence(2), HASH, extent(2, 200));
    // Which of the addresses 1 to 5 are queued.
    let holds =
        |garbage: &mut GarbageQueue| [1, 2, 3, 4, 5].map(|address| garbage.holds(Address::new(address)));

    // Move the replaced version twice. Each move also changes its size.
    garbage.relocate(Address::new(1), extent(3, 101));
    assert_eq!(holds(&mut garbage), [false, true, true, false, false], "moved before anybody asked");
    garbage.relocate(Address::new(3), extent(4, 102));
    garbage.push_older(Sequence(3), extent(5, 300));
    assert_eq!(holds(&mut garbage), [false, true, false, true, true], "moved, and queued, since");
    assert_eq!(garbage.bytes(), 102 + 200 + 300);
    assert_eq!(take_older(&mut garbage, 1, ALL), [extent(4, 102)]);
    assert_eq!(holds(&mut garbage), [false, true, false, false, true], "taken");

    // A move also works after the address index was freed.
    garbage.moves_are_done();
    garbage.relocate(Address::new(2), extent(6, 201));
    let tombstone = GarbageItem::Tombstone { hash: HASH, extent: extent(6, 201) };
    assert_eq!(garbage.take(oldest_snapshot(9, 0), ALL), [tombstone]);
    assert_eq!(take_older(&mut garbage, 9, ALL), [extent(5, 300)]);
    assert_eq!(holds(&mut garbage), [false; 5]);
    assert_eq!(garbage.bytes(), 0);
}

#[test]
fn a_list_that_was_made_without_the_lock_misses_no_later_change() {
    for is_moved_meanwhile in [false, true] {
        let mut garbage = GarbageQueue::default();
        for commit in 1..=3 {
            garbage.push_older(Sequence(commit), extent(commit, 1));
        }
        garbage.push_tombstone(Sequence(3), HASH, extent(4, 1));
        take_older(&mut garbage, 1, ALL);

        // Build the address index as compaction does, one version of each queue at a time.
        let mut address_index = garbage.new_address_index([0].into(), Scratch::unbounded()).unwrap();
        while garbage.list(&mut address_index, 1) {}
        address_index.sort();

        // Before the index is installed, address 2 is collected, 5 is queued, and perhaps 3 moves to 6.
        take_older(&mut garbage, 2, ALL);
        garbage.push_older(Sequence(4), extent(5, 1));
        if is_moved_meanwhile {
            garbage.relocate(Address::new(3), extent(6, 1));
        }

        // Whether the queue adopts the index or discards it, all answers must be current.
        garbage.adopt(address_index);
        assert!(
            garbage.new_address_index([0].into(), Scratch::unbounded()).is_none(),
            "the list is made once"
        );
        let queued: Vec<u64> = (1..=6).filter(|address| garbage.holds(Address::new(*address))).collect();
        assert_eq!(queued, if is_moved_meanwhile { [4, 5, 6] } else { [3, 4, 5] });
    }
}

#[test]
fn the_queue_finds_the_commit_that_frees_a_number_of_bytes() {
    let mut garbage = GarbageQueue::default();
    for commit in 1..=4 {
        garbage.push_older(Sequence(commit), extent(commit, 100));
    }
    garbage.push_tombstone(Sequence(4), HASH, extent(9, 50));

    // Each commit frees 100 bytes of replaced versions. `due_for` ignores the tombstone.
    for (bytes, commit) in [(1, 1), (100, 1), (101, 2), (400, 4)] {
        assert_eq!(garbage.due_for(bytes), Some(Sequence(commit)));
    }
    assert_eq!(garbage.due_for(401), None);

    // `bytes_until` counts the tombstone too.
    assert_eq!([0, 2, 9].map(|commit| garbage.bytes_until(Sequence(commit))), [0, 200, 450]);
}

#[test]
fn expired_keys_wait_for_their_own_version_and_for_nothing_before_them() {
    let mut garbage = GarbageQueue::default();
    // This version is queued first and is due last. It must not hold up the expired keys.
    garbage.push_older(Sequence(1000), extent(1, 1));
    let expired = |hash| GarbageItem::Expired(expired_key(hash));
    for (hash, commit_position) in [
        (1, CommitPosition::Offset(LogOffset(30))),
        (2, CommitPosition::Offset(LogOffset(20))),
        (3, CommitPosition::Sequence(Sequence(7))),
    ] {
        garbage.push_expired(commit_position, expired_key(hash));
    }

    // A view includes the offsets below its tail, and the sequences up to its own.
    assert_eq!(garbage.take(oldest_snapshot(6, 20), ALL), []);
    assert_eq!(garbage.take(oldest_snapshot(6, 30), ALL), [expired(2)]);
    assert_eq!(garbage.take(oldest_snapshot(7, 31), ALL), [expired(1), expired(3)]);
    assert_eq!(take_older(&mut garbage, 1000, ALL), [extent(1, 1)]);
}

#[test]
fn f15_the_queue_gives_its_memory_back() {
    let mut garbage = GarbageQueue::default();
    let empty = garbage.memory_bytes();
    for position in 1..=100_000 {
        garbage.push_older(Sequence(position), extent(position, 1));
        garbage.push_expired(CommitPosition::Offset(LogOffset(position)), expired_key(1));
    }
    // The query and the move build the address index, which takes memory too.
    assert!(garbage.holds(Address::new(7)));
    garbage.relocate(Address::new(7), extent(200_000, 1));
    let full = garbage.memory_bytes();
    assert!(full - empty > 100_000 * 50, "{full} bytes are less than the queued items take");

    // Take everything, and free the address index.
    while !take_older(&mut garbage, u64::MAX, 1000).is_empty() {}
    while !garbage.take(oldest_snapshot(u64::MAX, u64::MAX), 1000).is_empty() {}
    garbage.moves_are_done();
    let left = garbage.memory_bytes() - empty;
    assert!(left < full / 50, "{left} of {full} bytes are still held");
}
