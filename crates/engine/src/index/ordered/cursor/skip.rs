//! Moves a cursor past records that its walk does not need, without visiting each of them.
//!
//! Invariant: no skip passes the version that decides a key.

use super::{Cursor, Row, Stale};
use crate::format::address::Address;
use crate::index::ordered::list::RunList;
use crate::index::ordered::run::{KeyDecoder, Keys, is_long, partition};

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

    /// Skips the versions of the current key in the current source, up to and including a version for which
    /// `is_too_new` holds. `is_too_new` may answer `false` if it is unsure, which only skips fewer versions.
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
        let oldest = records.end - 1;
        records.start =
            if is_skipped(oldest) { records.end } else { partition(records.start..oldest, is_skipped) };
    }

    /// Skips the long keys without entries that follow the current row in its run.
    #[cold]
    pub(crate) fn skip_gone(&mut self, row: &Row, runs: &RunList, keys: &dyn Keys) -> Result<(), Stale> {
        let source = self.sources.get(row.source);
        let Some(gone) = source.gone_around(row.record, keys) else { return Ok(()) };
        // In a run that has left the list, the entries may only have moved.
        if !runs.is_current(source) {
            return Err(Stale);
        }
        if self.streak.source == row.source {
            self.streak.skip(&gone, self.direction);
        }
        if let Some(merge) = &mut self.merge {
            merge.iterator.skip(row.source, &gone);
        }
        Ok(())
    }

    /// The whole key of a row, unless it is long and unreadable.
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
