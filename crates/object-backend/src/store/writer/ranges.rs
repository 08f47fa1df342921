//! Deletes ranges of keys.
//!
//! Invariant: a batch scans each key at most once, however its ranges overlap.

use std::collections::BTreeSet;

use bytes::Bytes;
use pentad_keyspace::KeyRange;
use pentad_keyspace::draft::Spans;
use pentad_keyspace::turns::Cut;
use slatedb::IterationOrder;

use super::{Commit, STEPS_MAX, Writer};
use crate::error::{Error, ErrorKind, Result};
use crate::store::batch::BATCH_OPERATIONS_MAX;
use crate::store::layout::Entry;
use crate::store::reading;

/// The ranges that a batch has deleted in one namespace.
#[derive(Default)]
pub(super) struct DeletedRanges {
    spans: Spans,
    /// The keys that the batch has put into these ranges after their deletion.
    puts: BTreeSet<Bytes>,
}

impl DeletedRanges {
    pub(super) fn note_put(&mut self, key: &Bytes) {
        if self.spans.contains(key) {
            self.puts.insert(key.clone());
        }
    }
}

impl Writer<'_> {
    pub(super) async fn delete_range(&mut self, commit: &mut Commit, range: &KeyRange) -> Result<()> {
        if reading::is_empty(&range.start, &range.end) {
            return Ok(());
        }
        let deleted = commit.ranges.entry(commit.space).or_default();
        let bounds = (range.start.clone(), range.end.clone());
        let new_parts = deleted.spans.cover(Cut::span(&bounds));
        let puts = Vec::from_iter(deleted.puts.extract_if(bounds, |_| true));
        let mut visited = 0;
        for part in new_parts {
            visited = self.delete_part(commit, &KeyRange::of(part), visited).await?;
        }
        for key in puts {
            self.delete(commit, commit.entry_key(&key)).await?;
        }
        Ok(())
    }

    /// Deletes the keys of one part of a range. Returns the number of rows that the range delete has visited, including
    /// the `visited` rows of its earlier parts.
    async fn delete_part(
        &mut self,
        commit: &mut Commit,
        range: &KeyRange,
        mut visited: usize,
    ) -> Result<usize> {
        let Some(bounds) = reading::rows_of_keys(commit.space, range) else { return Ok(visited) };
        let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
        // The scan does not see the deletes below.
        loop {
            let mut entry_keys = Vec::new();
            let mut rows = Vec::new();
            while entry_keys.len() < STEPS_MAX
                && let Some((key, row)) = reading::next(&mut found).await?
            {
                entry_keys.push(commit.entry_key(&commit.space.parts(key)));
                rows.push(row);
            }
            visited += entry_keys.len();
            if visited > BATCH_OPERATIONS_MAX {
                let text = format!(
                    "the range has more than {BATCH_OPERATIONS_MAX} keys; delete a part of it at a time"
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            self.prefetch_references(&rows).await?;
            let is_last = entry_keys.len() < STEPS_MAX;
            for (entry_key, row) in entry_keys.into_iter().zip(rows) {
                let entry = Entry::from_bytes(row)?;
                if entry.is_live(self.now_ns) {
                    self.delete_entry(commit, entry_key, entry).await?;
                }
            }
            if is_last {
                return Ok(visited);
            }
        }
    }
}
