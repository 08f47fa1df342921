//! Applies the step `DeleteRange` of a batch: scans the range, and deletes its live keys one by one.
//!
//! The ranges of one batch may overlap. So the batch remembers the ranges that it has deleted, and the keys
//! that it has put into them since. A later range scans only its new parts, and deletes the remembered keys
//! directly:
//!
//! ```text
//! delete a..m    scans a..m
//! put c          remembers c
//! delete a..z    scans only m..z, and then deletes c
//! ```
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
    /// The union of the deleted ranges.
    spans: Spans,
    /// The keys that the batch has put into these ranges after their deletion.
    puts: BTreeSet<Bytes>,
}

impl DeletedRanges {
    /// Remembers a put of `key` if the key lies in a deleted range, which no later delete will scan.
    pub(super) fn note_put(&mut self, key: &Bytes) {
        if self.spans.contains(key) {
            self.puts.insert(key.clone());
        }
    }
}

impl Writer<'_> {
    /// Deletes the live keys of `range` in the current namespace of `commit`.
    pub(super) async fn delete_range(&mut self, commit: &mut Commit, range: &KeyRange) -> Result<()> {
        if reading::is_empty(&range.start, &range.end) {
            return Ok(());
        }
        let deleted = commit.deleted_ranges.entry(commit.space).or_default();
        let bounds = (range.start.clone(), range.end.clone());
        // `cover` adds the range, and returns the parts of it that no earlier range has covered.
        let new_parts = deleted.spans.cover(Cut::span(&bounds));
        let puts_in_range = Vec::from_iter(deleted.puts.extract_if(bounds, |_| true));
        let mut scanned_rows = 0;
        for part in new_parts {
            scanned_rows = self.delete_part(commit, &KeyRange::of(part), scanned_rows).await?;
        }
        for key in puts_in_range {
            self.delete(commit, commit.entry_key(&key)).await?;
        }
        Ok(())
    }

    /// Deletes the live keys in one part of a range. `scanned_rows` counts the rows of the earlier parts,
    /// because the limit applies to the whole range. Returns that count with the rows of this part added.
    async fn delete_part(
        &mut self,
        commit: &mut Commit,
        range: &KeyRange,
        mut scanned_rows: usize,
    ) -> Result<usize> {
        let Some(bounds) = reading::rows_of_keys(commit.space, range) else { return Ok(scanned_rows) };
        // The scan does not see the deletes below.
        let mut scan = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
        // Each round takes a chunk of entries, so that the reference counts of their long values can be
        // prefetched together.
        loop {
            let mut entry_keys = Vec::new();
            let mut encoded_entries = Vec::new();
            while entry_keys.len() < STEPS_MAX
                && let Some((row_key, encoded)) = reading::next(&mut scan).await?
            {
                // `parts` strips the namespace from the key of the row.
                let key = commit.space.parts(row_key);
                entry_keys.push(commit.entry_key(&key));
                encoded_entries.push(encoded);
            }
            scanned_rows += entry_keys.len();
            if scanned_rows > BATCH_OPERATIONS_MAX {
                let text = format!(
                    "the range has more than {BATCH_OPERATIONS_MAX} keys; delete a part of it at a time"
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            self.prefetch_references(&encoded_entries).await?;
            let is_last_chunk = entry_keys.len() < STEPS_MAX;
            for (entry_key, encoded) in entry_keys.into_iter().zip(encoded_entries) {
                let entry = Entry::from_bytes(encoded)?;
                if entry.is_live(self.now_ns) {
                    self.delete_entry(commit, entry_key, entry).await?;
                }
            }
            if is_last_chunk {
                return Ok(scanned_rows);
            }
        }
    }
}
