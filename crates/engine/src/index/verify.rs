//! Verifies the index, in two ways: by the checksums of its arrays, and by comparing single keys with the
//! log.
//!
//! An array needs checksums if it lies in a file, where it can be corrupted. It may be *mapped* from a
//! checkpoint, or *spilled* into a temporary file to save memory. This file has the checks that compactions,
//! checkpoints and the verification of a store call. Each kind of array is verified at these times:
//!
//! - A page of the hash index: at each copy into memory or into a checkpoint.
//! - A mapped or spilled run: around each merge and full compaction, and after its copy into a checkpoint.
//! - Mapped or spilled deadlines: after each merge and copy, and when their array is used up.
//! - Other spilled arrays: at their drop, and before a compaction or a checkpoint relies on them.
//!
//! A damaged page of the hash index is rebuilt from the segments that the checkpoint covers. The first
//! compaction therefore copies all remaining pages into memory, while those segments still exist. The other
//! arrays cannot be replaced: merges and snapshots depend on a run, for example. After such damage the store
//! *stops*: it fails all calls, and the next open recovers as after a kill.
//!
//! Invariant: damage in an array is reported to the [`Scratch`](crate::env::Scratch), the allocator of these
//! arrays, which stops the store.

use super::entries::Entries;
use super::rebuild::ScannedEntry;
use super::state::Index;
use super::version::View;
use crate::error::Result;
use crate::format::space::Space;

impl<E: Entries> Index<E> {
    /// Verifies all runs. Also fails after any earlier damage.
    pub(crate) fn verify_runs(&self) -> Result<()> {
        let is_intact = |space| self.ordered(space).all().iter().all(|run| run.is_intact());
        if !Space::ALL.into_iter().all(is_intact) {
            self.entries.scratch().report_damage();
        }
        self.entries.scratch().check()
    }

    /// Verifies the deadlines. Also fails after any earlier damage.
    pub(crate) fn verify_deadlines(&self) -> Result<()> {
        // Verify a snapshot of the deadlines, so that commits need not wait for the lock.
        let frozen = self.live_keys().freeze(std::iter::empty());
        if !frozen.is_intact() {
            self.entries.scratch().report_damage();
        }
        self.entries.scratch().check()
    }

    /// Verifies the garbage queue. Commits continue between its chunks. Also fails after any earlier damage.
    pub(crate) fn verify_garbage(&self) -> Result<()> {
        let count = self.writer().chunk_count();
        // Go backwards. A collection removes chunks at the front, which lowers the numbers of the other
        // chunks. A forward pass would skip some of them.
        for number in (0..count).rev() {
            self.writer().verify_chunk(number);
        }
        self.writer().verify_address_index();
        self.entries.scratch().check()
    }

    /// Whether both indexes give `expected` as the live entry of a key. With `None`, neither may have a live
    /// entry. The view must be pinned, and no entry may move. Seldom reads the log for a live key.
    pub(crate) fn agrees_on(
        &self,
        space: Space,
        key: &[u8],
        expected: Option<&ScannedEntry>,
        view: View,
    ) -> bool {
        let hash = space.hash(key);
        let Some(entry) = expected else { return self.is_absent_at(space, key, hash, view) };
        // The first test compares only addresses. It fails if a commit after the view has written the key.
        let is_found_by_hash = self.is_newest(space, key, hash, entry.address)
            || self.find(space, key, hash, view).is_some_and(|found| found.address == entry.address);
        is_found_by_hash && self.is_in_runs(space, key, entry, view)
    }

    /// Whether a view finds no live entry of a key. `find` begins in the hash index, and `find_older`
    /// searches only the ordered index. A system entry has no older versions, so only the hash index is asked
    /// for it.
    fn is_absent_at(&self, space: Space, key: &[u8], hash: u64, view: View) -> bool {
        if space == Space::System {
            return self.get_system(key, hash).is_none();
        }
        self.find(space, key, hash, view).is_none() && self.find_older(space, key, view).is_none()
    }

    /// Whether the runs of the ordered index have the record of a value, with the right deadline.
    fn is_in_runs(&self, space: Space, key: &[u8], entry: &ScannedEntry, view: View) -> bool {
        let ordered = self.ordered(space);
        let runs = ordered.all();
        let keys = self.keys_of(space);
        let located = runs.iter().find_map(|run| Some((run, run.locate(key, entry.address, &keys)?)));
        if let Some((run, record)) = located {
            if run.kind(record) != entry.kind {
                return false;
            }
            let is_newest_in_run = !run.pointer(record).is_same_key();
            if is_newest_in_run {
                return true;
            }
        }
        // The record was not found, or its run has a newer version of the key. A full lookup must decide.
        if space == Space::System {
            ordered.versions(key, &keys).contains(&entry.address)
        } else {
            self.find_older(space, key, view).is_some_and(|found| found.address == entry.address)
        }
    }
}
