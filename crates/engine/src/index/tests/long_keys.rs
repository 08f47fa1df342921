//! A scan over a long key, while compaction removes the segment of that key.
//!
//! A sorted run stores only the beginning of a long key, so a scan reads the rest from the current segments
//! to order it. The scan reads the entries themselves through a log reader, which keeps removed segments
//! readable. It could therefore miss the tombstone of a long key, and still find the deleted value. The
//! reader in this file holds removed segments as the real reader does.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::fake_log::{FakeLog, Stored};
use super::store::{DELETE, PLAIN, hash_of};
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;
use crate::index::{
    Change, CommitPosition, Direction, Entries, Entry, Index, IndexKey, LogReader, Rank, View,
};
use crate::numbers::{Sequence, Timestamp};

/// An in-memory log whose readers keep the entries of removed segments.
#[derive(Debug)]
struct HoldingLog(FakeLog);

/// A reader that has the entries as of its creation.
#[derive(Debug)]
struct HoldingReader {
    log: FakeLog,
    held: Vec<(Address, Arc<Stored>)>,
}

impl Entries for HoldingLog {
    fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        self.0.show(address, read)
    }

    fn reader(&self) -> impl LogReader {
        HoldingReader { log: self.0.clone(), held: self.0.all() }
    }

    fn rank(&self, address: Address) -> Option<Rank> {
        self.0.rank(address)
    }
}

impl LogReader for HoldingReader {
    fn plain(&self, address: Address) -> Option<Entry<'_>> {
        let (_, stored) = self.held.iter().find(|(at, _)| *at == address)?;
        Some(stored.entry())
    }

    fn latest_position(&self, address: Address) -> Option<CommitPosition> {
        self.plain(address).map(|entry| entry.commit_position)
    }

    fn reach(&self, _: Address) {}

    fn revision(&self, _: Address) -> Option<KeyRevision> {
        None
    }

    fn fetch(&mut self, _: Address) {}

    fn is_current(&self) -> bool {
        self.log.all().len() == self.held.len()
    }

    fn renew(&mut self) {
        self.held = self.log.all();
    }
}

#[test]
fn f12_a_deleted_long_key_stays_deleted_if_its_segment_is_removed_during_a_scan() {
    // This is the shortest key that counts as long.
    let long = [b'k'; 127];
    // The scan meets the short key first.
    for (direction, short) in [(Direction::Forward, b"a"), (Direction::Backward, b"z")] {
        let log = FakeLog::default();
        let index = Index::new(0x5eed, HoldingLog(log.clone()));
        // Commits one change, and returns the slot of the segment that has its entry.
        let write = |sequence: u64, key: &[u8], kind| {
            let version = log.append(sequence, (Space::Keys, key, kind, sequence));
            let name = IndexKey { space: Space::Keys, key, hash: hash_of(Space::Keys, key) };
            let mut changes = [Change::new(name, version, index.rank(&version))];
            index.resolve(&mut changes);
            index.apply(&changes, &mut |_| ());
            version.address.segment_slot()
        };

        // The value and its tombstone lie in one segment of eight entries, but in two runs: each call of
        // `all` sorts the write buffer into a run. The ninth entry begins a new segment.
        let removed = write(1, &long, PLAIN);
        for sequence in 2..8 {
            write(sequence, short, PLAIN);
        }
        assert_eq!(index.ordered(Space::Keys).all().len(), 1);
        assert_eq!(write(8, &long, DELETE), removed);
        assert_ne!(write(9, short, PLAIN), removed);
        assert_eq!(index.ordered(Space::Keys).all().len(), 2);

        let view = View { sequence: Sequence(9), tail: log.tail(), time: Timestamp(0) };
        index.collect(view, &mut |_| ());
        let mut keys = Vec::new();
        index.scan(Space::Keys, (Bound::Unbounded, Bound::Unbounded), view, direction, |_, entry| {
            // The scan is at the short key. A compaction ends here, and has found nothing live in the
            // segment.
            log.remove(removed);
            keys.push(entry.key.to_vec());
            ControlFlow::Continue(())
        });
        assert_eq!(keys, [short.to_vec()], "{direction:?}");
    }
}
