//! Verifies the arrays of the index that are in files, and compares single keys with the log.
//!
//! | source | verified | after damage |
//! | --- | --- | --- |
//! | a group of the hash index | at each copy into memory or into a checkpoint | the log replaces it |
//! | a mapped or spilled run | around each merge and full compaction; after its copy into a checkpoint | the store stops |
//! | mapped or spilled deadlines | after each merge and copy, and when their array is used up | the store stops |
//! | other spilled arrays | at their drop, and before a compaction or checkpoint relies on them | the store stops |
//!
//! The first compaction copies all remaining groups, while the segments for a replacement still exist. A run
//! cannot be replaced once merges and snapshots depend on it. So the store fails all calls, and the next open
//! recovers as after a kill.
//!
//! Invariant: damage in an array is reported to the [`Scratch`](crate::env::Scratch), which stops the store.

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
        let frozen = self.live_keys().freeze(std::iter::empty());
        if !frozen.is_intact() {
            self.entries.scratch().report_damage();
        }
        self.entries.scratch().check()
    }

    /// Verifies the garbage queue. Commits continue between its chunks. Also fails after any earlier damage.
    pub(crate) fn verify_garbage(&self) -> Result<()> {
        let count = self.writer().chunk_count();
        // Backwards, because a collection moves the chunks to the front.
        for number in (0..count).rev() {
            self.writer().verify_chunk(number);
        }
        self.writer().verify_address_index();
        self.entries.scratch().check()
    }

    /// Whether both indexes give `expected` as the live entry of a key, or none. The view must be pinned, and no
    /// entry may move. Seldom reads the log for a live key.
    pub(crate) fn agrees_on(
        &self,
        space: Space,
        key: &[u8],
        expected: Option<&ScannedEntry>,
        view: View,
    ) -> bool {
        let hash = space.hash(key);
        let Some(entry) = expected else {
            return match space {
                Space::System => self.get_system(key, hash).is_none(),
                _ => {
                    self.find(space, key, hash, view).is_none() && self.find_older(space, key, view).is_none()
                }
            };
        };
        let is_hashed = self.is_newest(space, key, hash, entry.address)
            || self.find(space, key, hash, view).is_some_and(|found| found.address == entry.address);
        is_hashed && self.is_in_runs(space, key, entry, view)
    }

    /// Whether the runs have the record of a value, with the right deadline.
    fn is_in_runs(&self, space: Space, key: &[u8], entry: &ScannedEntry, view: View) -> bool {
        let ordered = self.ordered(space);
        let runs = ordered.all();
        match runs.iter().find_map(|run| Some((run, run.locate(key, entry.address, &self.keys_of(space))?))) {
            Some((run, record)) if run.kind(record) != entry.kind => false,
            Some((run, record)) if !run.pointer(record).is_same_key() => true,
            _ if space == Space::System => {
                ordered.versions(key, &self.keys_of(space)).contains(&entry.address)
            }
            _ => self.find_older(space, key, view).is_some_and(|found| found.address == entry.address),
        }
    }
}
