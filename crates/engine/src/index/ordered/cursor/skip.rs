//! Moves a cursor past records that a scan does not need, without visiting each of them.
//!
//! The cursor yields the versions of each key newest first. The scan looks for the first version that its
//! view includes, which decides the key. It skips in three cases:
//!
//! - A version is too new for the view: `skip_newer` searches the following versions by bisection.
//! - A version has decided the key: `skip_older` drops the remaining versions.
//! - A long key has lost its entry to compaction: `skip_gone` passes its dead neighbours too. Such a key
//!   cannot be read any more.
//!
//! Invariant: no skip passes the version that decides a key.

use super::{Cursor, Row, Stale};
use crate::format::address::Address;
use crate::index::binary_search::partition;
use crate::index::ordered::list::RunList;
use crate::index::ordered::run::{KeyDecoder, Keys, is_long};

/// A key with fewer versions than this is not worth a binary search.
const SEARCHED_VERSIONS_MIN: usize = 4;

impl Cursor {
    /// Skips the remaining versions of the current key.
    #[inline]
    pub(crate) fn skip_older(&mut self) {
        self.versions.records = 0..0;
        if let Some(merge) = &mut self.merge {
            merge.older.clear();
        }
    }

    /// Skips the next versions of the current key that are too new, as far as they lie in the same run or
    /// buffer. It may skip fewer, because the caller checks each following version anyway. So `is_too_new`
    /// may answer `false` if it is unsure.
    pub(crate) fn skip_newer(&mut self, is_too_new: impl Fn(Address) -> bool) {
        let records = &mut self.versions.records;
        if records.len() < SEARCHED_VERSIONS_MIN {
            return;
        }
        let source = self.sources.get(self.versions.source);
        let is_skipped = |record| {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            is_too_new(source.pointer(record).address())
        };
        // If even the oldest version here is too new, one probe saves the search.
        let oldest = records.end - 1;
        if is_skipped(oldest) {
            records.start = records.end;
        } else {
            records.start = partition(records.start..oldest, is_skipped);
        }
    }

    /// If the entries of the long key of `row` are gone, skips the next keys in its run whose entries are
    /// gone too.
    #[cold]
    pub(crate) fn skip_gone(&mut self, row: &Row, runs: &RunList, keys: &dyn Keys) -> Result<(), Stale> {
        let source = self.sources.get(row.source);
        let Some(gone) = source.gone_around(row.record, keys) else { return Ok(()) };
        // In a run that has left the list, the entries may only have moved.
        if !runs.is_current(source) {
            return Err(Stale);
        }
        // The next records of the run wait in the streak, which the cursor reads directly, or in the merging
        // iterator.
        if self.streak.source == row.source {
            self.streak.skip(&gone, self.direction);
        }
        if let Some(merge) = &mut self.merge {
            merge.iterator.skip(row.source, &gone);
        }
        Ok(())
    }

    /// The whole key of a row. A long key is read from the log, and the result is `None` if that fails.
    pub(crate) fn whole_key(&self, row: &Row, keys: &dyn Keys) -> Option<Vec<u8>> {
        let source = self.sources.get(row.source);
        let mut decoder = KeyDecoder::default();
        source.decode(row.record, &mut decoder);
        if is_long(decoder.key()) {
            return source.long_key(row.record, keys).ok();
        }
        Some(decoder.key().to_vec())
    }

    /// Whether a damaged long key may lie next to the current key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn is_beside_damage(&self) -> bool {
        !self.damaged().is_empty()
    }
}
