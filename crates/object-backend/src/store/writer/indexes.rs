//! Builds the indexes by hash and by age, a few entries at a time.
//!
//! Invariants: from the first step on, every write maintains the index rows of its entries. Each step records its
//! progress, so the next writer continues the build.

use std::ops::Bound;

use super::Writer;
use crate::error::Result;
use crate::store::layout::{self, Entry, EntryKey, Indexes};
use crate::store::reading::{self, beginning_with};

/// The most rows of one kind that a step reads.
pub(in crate::store) const INDEXED_ROWS_MAX: usize = if cfg!(test) { 8 } else { 2_048 };

impl Writer<'_> {
    /// The keys of the index rows that come and go with `entry`.
    pub(super) fn index_rows(
        &self,
        entry_key: &EntryKey,
        entry: &Entry,
    ) -> impl Iterator<Item = Vec<u8>> + use<> {
        let optional = (self.state.indexes != Indexes::Absent).then(|| entry_key.index_rows(entry));
        optional.into_iter().flatten().chain(entry.deadline_row())
    }

    /// Takes one step of the build. Entries without a key have their index rows already.
    pub(in crate::store) async fn build_indexes(&mut self) -> Result<()> {
        let passed = reading::get(self.rows, &[layout::INDEXED]).await?.unwrap_or_default();
        for kind in [layout::ENTRY, layout::WITHIN] {
            let (mut start, end) = beginning_with(vec![kind]);
            match passed.first() {
                Some(passed_kind) if *passed_kind > kind => continue,
                Some(passed_kind) if *passed_kind == kind => start = Bound::Excluded(passed.to_vec()),
                _ => {}
            }
            let (entries, last) = reading::some_entries(self.rows, (start, end), INDEXED_ROWS_MAX).await?;
            for (entry_key, entry) in entries {
                for index in entry_key.index_rows(&entry) {
                    self.put_row(&index, &entry_key.row())?;
                }
            }
            if let Some(last) = last {
                self.state.indexes = Indexes::Partial;
                // In a namespace the keyed entries come first, so the build skips its other rows.
                let last = match last.split_at_checked(1 + size_of::<u64>()) {
                    Some((space, [inner, ..])) if kind == layout::WITHIN && *inner != layout::ENTRY => {
                        [space, &[u8::MAX]].concat()
                    }
                    _ => last.to_vec(),
                };
                return self.put_row(&[layout::INDEXED], &last);
            }
        }
        self.state.indexes = Indexes::Complete;
        self.delete_row(&[layout::INDEXED])
    }
}
