//! Tests of the garbage queue.

use super::queue::{GarbageItem, GarbageQueue};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::expiry::Deadline;
use crate::index::{CommitPosition, Extent, View};
use crate::numbers::{LogOffset, Sequence, Timestamp};

fn extent(address: u64, bytes: u64) -> Extent {
    Extent { address: Address::new(address), bytes }
}

fn oldest_snapshot(sequence: u64, tail: u64) -> View {
    View { sequence: Sequence(sequence), tail: LogOffset(tail), time: Timestamp(0) }
}

fn named(name: u64) -> Deadline {
    Deadline { at: Timestamp(5), hash: name, keyspace: Default::default() }
}

#[test]
fn garbage_is_taken_in_slices_up_to_the_oldest_snapshot() {
    let mut garbage = GarbageQueue::default();
    for position in 1..=10 {
        garbage.push_older(Sequence(position * 10), extent(position, position));
    }
    let take =
        |garbage: &mut GarbageQueue, sequence, limit| garbage.take(oldest_snapshot(sequence, 0), limit).len();
    assert_eq!(take(&mut garbage, 9, 100), 0, "a view without the commit still sees what it replaced");
    assert_eq!(take(&mut garbage, 50, 3), 3);
    assert_eq!(take(&mut garbage, 50, 3), 2);
    assert_eq!(take(&mut garbage, 50, 3), 0);
    assert_eq!(take(&mut garbage, u64::MAX, 100), 5);
}

#[test]
fn a_relocated_version_is_found_only_at_its_new_address() {
    let mut garbage = GarbageQueue::default();
    garbage.push_older(Sequence(1), extent(1, 100));
    garbage.push_tombstone(Sequence(2), 9, extent(2, 200));
    let holds =
        |garbage: &mut GarbageQueue| [1, 2, 3, 4, 5].map(|position| garbage.holds(Address::new(position)));
    garbage.relocate(Address::new(1), extent(3, 101));
    assert_eq!(holds(&mut garbage), [false, true, true, false, false], "moved before anybody asked");
    garbage.relocate(Address::new(3), extent(4, 102));
    garbage.push_older(Sequence(3), extent(5, 300));
    assert_eq!(holds(&mut garbage), [false, true, false, true, true], "moved, and queued, since");
    assert_eq!(garbage.bytes(), 602);
    assert_eq!(garbage.take(oldest_snapshot(1, 0), 9), [GarbageItem::Older(extent(4, 102))]);
    assert_eq!(holds(&mut garbage), [false, true, false, false, true], "taken");
    garbage.moves_are_done();
    garbage.relocate(Address::new(2), extent(6, 201));
    let tombstone = GarbageItem::Tombstone { hash: 9, extent: extent(6, 201) };
    assert_eq!(garbage.take(oldest_snapshot(9, 0), 9), [GarbageItem::Older(extent(5, 300)), tombstone]);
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
        garbage.push_tombstone(Sequence(3), 9, extent(4, 1));
        garbage.take(oldest_snapshot(1, 0), 9);
        let mut address_index = garbage.new_address_index([0].into(), Scratch::unbounded()).unwrap();
        while garbage.list(&mut address_index, 1) {}
        address_index.sort();
        garbage.take(oldest_snapshot(2, 0), 9);
        garbage.push_older(Sequence(4), extent(5, 1));
        if is_moved_meanwhile {
            garbage.relocate(Address::new(3), extent(6, 1));
        }
        garbage.adopt(address_index);
        assert!(
            garbage.new_address_index([0].into(), Scratch::unbounded()).is_none(),
            "the list is made once"
        );
        let held: Vec<u64> = (1..=6).filter(|position| garbage.holds(Address::new(*position))).collect();
        assert_eq!(held, if is_moved_meanwhile { [4, 5, 6] } else { [3, 4, 5] });
    }
}

#[test]
fn the_queue_finds_the_commit_that_frees_a_number_of_bytes() {
    let mut garbage = GarbageQueue::default();
    for commit in 1..=4 {
        garbage.push_older(Sequence(commit), extent(commit, 100));
    }
    garbage.push_tombstone(Sequence(4), 9, extent(9, 50));
    assert_eq!(
        [1, 100, 101, 400].map(|bytes| garbage.due_for(bytes)),
        [1, 1, 2, 4].map(|n| Some(Sequence(n)))
    );
    assert_eq!(garbage.due_for(401), None);
    assert_eq!([0, 2, 9].map(|commit| garbage.bytes_until(Sequence(commit))), [0, 200, 450]);
}

#[test]
fn expired_keys_wait_for_their_own_version_and_for_nothing_before_them() {
    let mut garbage = GarbageQueue::default();
    garbage.push_older(Sequence(1000), extent(1, 1));
    let expired = |name| GarbageItem::Expired(named(name));
    for (name, commit_position) in [
        (1, CommitPosition::Offset(LogOffset(30))),
        (2, CommitPosition::Offset(LogOffset(20))),
        (3, CommitPosition::Sequence(Sequence(7))),
    ] {
        garbage.push_expired(commit_position, named(name));
    }
    assert_eq!(garbage.take(oldest_snapshot(6, 20), 9), []);
    assert_eq!(garbage.take(oldest_snapshot(6, 30), 9), [expired(2)]);
    assert_eq!(garbage.take(oldest_snapshot(7, 31), 9), [expired(1), expired(3)]);
    assert_eq!(garbage.take(oldest_snapshot(1000, 2000), 9).len(), 1);
}

#[test]
fn f15_the_queue_gives_its_memory_back() {
    let mut garbage = GarbageQueue::default();
    let empty = garbage.memory_bytes();
    for position in 1..=100_000 {
        garbage.push_older(Sequence(position), extent(position, 1));
        garbage.push_expired(CommitPosition::Offset(LogOffset(position)), named(1));
    }
    assert!(garbage.holds(Address::new(7)));
    garbage.relocate(Address::new(7), extent(200_000, 1));
    let full = garbage.memory_bytes();
    assert!(full - empty > 100_000 * 50, "{full} bytes are less than the queued items take");
    while !garbage.take(oldest_snapshot(u64::MAX, u64::MAX), 1000).is_empty() {}
    garbage.moves_are_done();
    let left = garbage.memory_bytes() - empty;
    assert!(left < full / 50, "{left} of {full} bytes are still held");
}
