//! F44: sizes just below and just above the thresholds of a store. Streams have theirs in `data.rs`.

use pentad_any::keyspace::wait;
use pentad_any::{Batch, ErrorKind, KeyRange, Retention, WatchFilter};
use pentad_testkit::until;

use super::run::Run;
use crate::large_commits::next_commit;
use crate::setup::BOUND_BYTES;

const PREFIX: &str = "edge:";
/// The drawn retention, and the drawn segments. The last is also the retention under the bound, and a server's page.
const COMMIT_LIMITS: [usize; 3] = [100_000, 256 << 10, 1 << 20];
/// The retention for watches, the drawn default retention, and the defaults of the retention and of a segment.
const LONG_COMMIT_LIMITS: [usize; 3] = [16 << 20, 32 << 20, 64 << 20];
/// The rows after which a page of the engine or of a server ends.
const PAGE_LIMITS: [usize; 7] = [3, 15, 16, 63, 255, 272, 511];
const ROW_BYTES: usize = 200_000;

impl Run {
    /// A waiting watch and the batch log get a commit of about the length of the retention or of a segment.
    pub(super) fn commit_at_threshold(&mut self) {
        let has_room =
            self.plan.has_engine() && !self.plan.setup.has("size_bound") && !self.plan.needs_small_disk();
        let is_long = has_room && self.random.percent(30);
        let limit = self.random.pick(if is_long { &LONG_COMMIT_LIMITS } else { &COMMIT_LIMITS });
        // Some limits count headers too, and the retention may lag by 1/64.
        let distance = self.random.pick(&[1, limit / 500, limit / 50]);
        for length in [limit - distance, limit + distance] {
            self.commit_watched(length);
        }
        if is_long {
            self.end_promises_of_undo();
        }
        self.note_large_write();
    }

    fn commit_watched(&mut self, length: usize) {
        let noise = self.random.bytes(ROW_BYTES);
        let mut puts = Batch::new();
        let mut deletes = Batch::new();
        for start in (0..length).step_by(ROW_BYTES) {
            puts.put(format!("{PREFIX}{start}"), &noise[..ROW_BYTES.min(length - start)]);
            deletes.delete(format!("{PREFIX}{start}"));
        }
        let store = self.store();
        let mut watch = store.watch(WatchFilter::prefix(PREFIX), None).unwrap();
        until("the store has the commit", || {
            let Err(error) = store.commit(puts.clone()) else { return Some(()) };
            // On a busy machine, a long commit can outlast the deadline of a node, or its leader. So a read
            // decides: the watch must get a commit that has happened, and one that has not is repeated.
            assert!(error.kind() == ErrorKind::Unavailable && error.is_outcome_unknown(), "{error}");
            let first_row = until("the store answers", || store.get(format!("{PREFIX}0")).ok());
            println!("a long commit got \"{error}\", and has happened: {}", first_row.is_some());
            first_row.map(drop)
        });
        let watched = next_commit(&mut watch).changes.into_iter().map(|change| change.value.unwrap().len());
        assert_eq!(watched.sum::<usize>(), length, "the watch has missed a part of the commit");
        drop(watch);
        let scanned = store.prefix(PREFIX).map(|row| row.unwrap().1.len());
        assert_eq!(scanned.sum::<usize>(), length, "the scan has missed a part of the commit");
        // A server limits the length of an answer.
        if self.plan.is_directory() && self.plan.setup.retention() != Some(Retention::Commits(0)) {
            // Once more, because the watch has lengthened the retention.
            let sequence = store.commit(puts).unwrap().sequence.unwrap();
            let pairs = wait(store.keyspace().pairs(sequence)).unwrap();
            assert!(pairs.is_some(), "the batch log lacks the newest commit, of {length} bytes");
        }
        store.commit(deletes).unwrap();
    }

    /// Scans ranges that end just before, at and just after the end of a page.
    pub(super) fn scan_at_threshold(&mut self) {
        let limit = self.random.pick(&PAGE_LIMITS);
        let mut deletes = Batch::new();
        for rows in [0..limit - 1, limit - 1..limit, limit..limit + 1] {
            let mut puts = Batch::new();
            for row in rows {
                puts.put(format!("{PREFIX}{row}"), "row");
                deletes.delete(format!("{PREFIX}{row}"));
            }
            self.commit(puts);
            self.check_rows(&self.store(), "", &KeyRange::prefix(PREFIX));
            // The model has the same pages.
            assert_eq!(self.store().prefix(PREFIX).map(Result::unwrap).count(), deletes.steps.len());
        }
        self.commit(deletes);
        self.note_large_write();
    }

    /// A nearly full store takes the last byte below its bound, and does not exceed it by one.
    pub(super) fn fill_to_the_last_byte(&self, key: &str) {
        const ENTRY_BYTES: usize = 12;
        let room = BOUND_BYTES - self.site.engine().unwrap().size_bytes().unwrap();
        let length = usize::try_from(room).unwrap() - ENTRY_BYTES - key.len();
        if !self.plan.setup.size_bound().unwrap().evicts() {
            assert_eq!(self.store().put(key, vec![7; length + 1]).unwrap_err().kind(), ErrorKind::DiskFull);
        }
        self.put(key, &"7".repeat(length));
    }
}
