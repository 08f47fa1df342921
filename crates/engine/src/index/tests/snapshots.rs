//! The visibility of overwritten keys, and the time at which invisible versions are dropped.

use super::store::{DELETE, NOTHING, PLAIN, Store, hash_of, key, keyed, until};
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::index::{DeletedTotals, Direction, RangeTombstone, View};
use crate::numbers::{Sequence, Timestamp};

#[test]
fn a_snapshot_reads_its_version_until_it_is_released() {
    let mut store = Store::default();
    store.write(&[keyed(b"k", PLAIN)]);
    store.write(&[keyed(b"k", PLAIN)]);
    store.write(&[keyed(b"k", DELETE)]);

    // The versions of the key at the commits 0 to 3. Views before the oldest snapshot are not checked.
    let at = |store: &Store| [0, 1, 2, 3].map(|sequence| store.get(b"k", sequence, 0));
    assert_eq!(at(&store), [None, Some(1), Some(2), None]);
    assert_eq!(store.collect(1, 0), NOTHING);
    assert_eq!(at(&store)[1..], [Some(1), Some(2), None]);
    assert_eq!(store.collect(2, 0), [1]);
    assert_eq!(at(&store)[2..], [Some(2), None]);
    assert_eq!(store.collect(3, 0), [2, 3], "the tombstone goes with the last thing that it hides");
    assert_eq!(store.kept_names(Space::Keys), []);
    assert_eq!(store.collect(3, 0), NOTHING, "each version is dropped once");
}

#[test]
fn the_last_change_of_a_commit_wins_and_the_others_are_dropped_at_once() {
    let mut store = Store::default();
    let oldest_snapshot = store.view(0, 0);
    let (_, dropped) =
        store.commit(oldest_snapshot, &[keyed(b"k", until(50)), keyed(b"k", DELETE), keyed(b"k", PLAIN)]);
    assert_eq!(dropped, [1, 2]);
    assert_eq!(store.get(b"k", 1, 60), Some(3));
    assert_eq!(store.index.len(Timestamp(60)), 1);
    assert_eq!(store.collect(1, 60), NOTHING);
}

#[test]
fn the_oldest_snapshot_never_moves_back() {
    let mut store = Store::default();
    store.write(&[keyed(b"k", until(5))]);
    // The second call has an earlier commit and a later time. The index keeps the highest of each.
    store.collect(1, 4);
    store.collect(0, 9);
    assert_eq!(store.index.oldest_snapshot(), store.view(1, 9));
    assert_eq!(store.kept_names(Space::Keys), [], "expired at 9, and every view is at 1 or above");
}

/// A reader with an unregistered view may stall while its key is overwritten, and its version is collected
/// and compacted away. An even older version may still be in the log, but it is not a valid answer.
#[test]
fn f12_a_view_before_the_oldest_snapshot_gets_no_outdated_version() {
    for is_segment_removed in [false, true] {
        let mut store = Store::default();
        // Eight entries fill a segment. So the versions 1, 9 and 17 of the key each begin a segment.
        for sequence in 0..3 {
            let others: Vec<_> = (0..7).map(|number| key(10 * sequence + number)).collect();
            let others = others.iter().map(|other| keyed(other, PLAIN));
            store.write(&[keyed(b"k", PLAIN)].into_iter().chain(others).collect::<Vec<_>>());
        }

        // The reader stalls at commit 2. Its version 9 is dropped, but version 1 stays in the log.
        let stalled = store.view(2, 0);
        assert_eq!(store.collect(3, 0), [1, 9]);
        if is_segment_removed {
            store.log.remove(1);
        }
        let found = store.index.get(b"k", hash_of(Space::Keys, b"k"), stalled);
        assert_eq!(found, None, "the oldest snapshot is {:?}", store.index.oldest_snapshot());
        assert_eq!(store.get(b"k", 3, 0), Some(17));
    }
}

/// All keys of a group are resolved before any commit is applied. So the second commit has a stale result for
/// a key that the first commit also wrote.
#[test]
fn commits_of_one_group_that_write_the_same_keys_come_one_after_the_other() {
    let mut store = Store::default();
    let empty = store.view(0, 1);
    store.commit(empty, &[keyed(b"old", PLAIN), keyed(b"twice", PLAIN)]);
    // The commits 2, 3 and 4 write the versions 3 to 6, 7 and 8, and 9.
    let (_, dropped) = store.commit_together(
        store.view(1, 1),
        &[
            &[keyed(b"new", PLAIN), keyed(b"twice", PLAIN), keyed(b"old", DELETE), keyed(b"new", PLAIN)],
            &[keyed(b"twice", PLAIN), keyed(b"new", DELETE)],
            &[keyed(b"new", PLAIN)],
        ],
    );
    assert_eq!(dropped, [3], "no view saw a version that its own commit replaced");

    // Each commit has its own state.
    let seen = |sequence| [&b"old"[..], b"new", b"twice"].map(|key| store.get(key, sequence, 1));
    assert_eq!(seen(1), [Some(1), None, Some(2)]);
    assert_eq!(seen(2), [None, Some(6), Some(4)]);
    assert_eq!(seen(3), [None, None, Some(7)]);
    assert_eq!(seen(4), [None, Some(9), Some(7)]);
    assert_eq!(store.rows(2, 1, Direction::Forward), [&b"new"[..], b"twice"]);
    assert_eq!(store.rows(4, 1, Direction::Backward), [&b"twice"[..], b"new"]);
    let now = store.view(4, 1).time;
    assert_eq!(store.index.len(now), 2);

    // Each version becomes garbage with the commit that replaces it, and a tombstone with its own commit.
    assert_eq!(store.collect(1, 1), NOTHING);
    assert_eq!(store.collect(2, 1), [1, 2, 5]);
    assert_eq!(store.collect(4, 1), [4, 6, 8]);
    assert_eq!(store.get(b"new", 4, 1), Some(9));
    assert_eq!(store.index.len(now), 2);
}

/// The index lists range tombstones by key. Their bytes were once added up in that order, so a history with
/// a limit of bytes could lose more commits than it had to.
#[test]
fn deleted_ranges_free_their_bytes_in_the_order_of_their_commits() {
    let store = Store::default();
    // Each commit deletes 100 bytes, in a range of lower keys than the commit before it.
    for (commit, letter) in [(1, b'c'), (2, b'b'), (3, b'a')] {
        let span = KeySpan { space: Space::Keys, lower: vec![letter], upper: Some(vec![letter + 1]) };
        let id = (Sequence(commit), 0);
        let tombstone = RangeTombstone { id, span, before: View::default(), bytes: 0, is_swept: false };
        store.index.delete_range(tombstone, DeletedTotals { bytes: 100, ..DeletedTotals::default() });
    }
    for (bytes, commit) in [(100, 1), (200, 2), (300, 3)] {
        assert_eq!(store.index.due_for(bytes), Some(Sequence(commit)));
    }
    assert_eq!(store.index.due_for(301), None);
}
