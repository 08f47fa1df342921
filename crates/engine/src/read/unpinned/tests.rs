//! Loom models of reads that pin nothing, while other threads drop and move their entries.
//!
//! The first two models run the real retry loops of `unpinned.rs` on simplified versions of the index and the
//! segment table. The third model checks only an order of accesses, and calls no code of the store.

use std::ops::ControlFlow;

use loom::sync::atomic::{AtomicU64, Ordering};
use loom::sync::{Arc, Mutex};
use loom::thread;

use super::{look_up_unpinned, read_unmoved};
use crate::error::{Error, ErrorKind};
use crate::index::View;
use crate::numbers::{LogOffset, Sequence};
use crate::state::published::Published;

/// The view of a commit. These models use neither its log offset nor its time.
fn view_at(sequence: Sequence) -> View {
    View { sequence, ..View::default() }
}

/// The versions of a key that the index has. Each is named by the sequence of its commit.
#[derive(Clone, Copy)]
struct Versions {
    oldest: u64,
    newest: u64,
}

/// One key that is overwritten repeatedly. Each commit adds a version and then drops the previous one.
struct Overwritten {
    published: Published,
    /// The sequence of the oldest view whose versions are still kept.
    oldest_snapshot: AtomicU64,
    /// Both ends are under one lock, as in the index.
    versions: Mutex<Versions>,
}

impl Overwritten {
    fn new() -> Self {
        Self {
            published: Published::new(Sequence(1), LogOffset(0)),
            oldest_snapshot: AtomicU64::new(0),
            versions: Mutex::new(Versions { oldest: 1, newest: 1 }),
        }
    }

    /// Commits as the group leader does while nothing is pinned: adds the version, publishes it, raises the
    /// oldest snapshot, and only then drops the previous version.
    fn overwrite(&self, sequence: u64) {
        self.versions.lock().unwrap().newest = sequence;
        self.published.publish(Sequence(sequence), LogOffset(0));
        self.oldest_snapshot.fetch_max(sequence, Ordering::AcqRel);
        self.versions.lock().unwrap().oldest = sequence;
    }

    /// The newest version that the view includes, unless it was dropped.
    fn look_up(&self, view: View) -> Option<u64> {
        let Versions { oldest, newest } = *self.versions.lock().unwrap();
        let seen = newest.min(view.sequence.0);
        (seen >= oldest).then_some(seen)
    }
}

/// A reader's view may lose its version during the lookup. The reader must notice that, and try a newer view.
#[test]
fn loom_a_key_that_is_overwritten_is_never_taken_for_absent() {
    loom::model(|| {
        let key = Arc::new(Overwritten::new());
        let writer = {
            let key = Arc::clone(&key);
            thread::spawn(move || {
                key.overwrite(2);
                key.overwrite(3);
            })
        };
        let current_view = || view_at(key.published.sequence());
        // No result counts as final, so every lookup is checked against the oldest snapshot.
        let is_final = |_version: &u64| false;
        let oldest_snapshot = || view_at(Sequence(key.oldest_snapshot.load(Ordering::Acquire)));
        let found = look_up_unpinned(current_view, |view| key.look_up(view), is_final, oldest_snapshot);
        assert!(found.is_some(), "a key that was there all the time was not found");
        writer.join().unwrap();
    });
}

/// An entry that compaction moves from one segment to the next.
struct Moved {
    /// The segment to which the index refers.
    indexed_segment: Mutex<u64>,
    /// One bit per existing segment. Represents the segment table, which is replaced as a whole.
    table: AtomicU64,
}

impl Moved {
    /// The last steps of a compaction, in their order: add the new segment to the table, point the index to
    /// it, and remove the old segment.
    fn compact(&self, from: u64, to: u64) {
        self.table.fetch_or(1 << to, Ordering::AcqRel);
        *self.indexed_segment.lock().unwrap() = to;
        self.table.fetch_and(!(1 << from), Ordering::AcqRel);
    }

    fn exists(&self, segment: u64) -> bool {
        self.table.load(Ordering::Acquire) & (1 << segment) != 0
    }

    fn read(&self, segment: u64) -> Result<u64, Error> {
        let gone = || Error::new(ErrorKind::Damaged, "the segment of an entry is gone");
        if self.exists(segment) { Ok(segment) } else { Err(gone()) }
    }
}

/// Two compactions move an entry from segment 1 to segment 3. A reader that finds its segment gone must look
/// the entry up again.
#[test]
fn loom_an_entry_that_is_moved_is_found_where_it_is() {
    loom::model(|| {
        // At first only segment 1 exists.
        let entry = Arc::new(Moved { indexed_segment: Mutex::new(1), table: AtomicU64::new(1 << 1) });
        let compaction = {
            let entry = Arc::clone(&entry);
            thread::spawn(move || {
                entry.compact(1, 2);
                entry.compact(2, 3);
            })
        };
        let lookups = AtomicU64::new(0);
        let found = read_unmoved(
            || {
                assert!(lookups.fetch_add(1, Ordering::Relaxed) < 3, "two moves take at most three lookups");
                Ok(Some(*entry.indexed_segment.lock().unwrap()))
            },
            |&segment| match entry.read(segment) {
                Err(_) if !entry.exists(segment) => ControlFlow::Continue(()),
                result => ControlFlow::Break(result),
            },
            |&segment| entry.read(segment),
        );
        assert!(
            found.is_ok_and(|found| found.is_some()),
            "an entry that was there all the time was not read"
        );
        compaction.join().unwrap();
    });
}

/// A commit puts a streamed value while a compaction looks for unused streams.
///
/// A stream is in use while it is *leased* by its writer, or *recorded* in the segment of a commit. The
/// commit records the stream before it releases the lease, and the compaction checks the lease first. So the
/// compaction always sees one of the two.
#[test]
fn loom_a_stream_that_a_commit_has_just_put_is_not_taken_for_unused() {
    loom::model(|| {
        let lease = Arc::new(AtomicU64::new(1));
        let is_recorded = Arc::new(Mutex::new(false));
        let commit = {
            let lease = Arc::clone(&lease);
            let is_recorded = Arc::clone(&is_recorded);
            thread::spawn(move || {
                *is_recorded.lock().unwrap() = true;
                // As `Arc` does when the staged stream is dropped.
                lease.fetch_sub(1, Ordering::Release);
            })
        };
        // `Weak::strong_count` is relaxed, but the lock around `is_recorded` orders the two accesses.
        let leased = lease.load(Ordering::Relaxed) > 0;
        let unused = !leased && !*is_recorded.lock().unwrap();
        assert!(!unused, "the stream of a commit would be removed");
        commit.join().unwrap();
    });
}
