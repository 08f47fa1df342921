//! Keeps the values of the batch log readable, and drops its oldest commits.
//!
//! The batch log has the commits from `State::oldest` to `State::sequence`. A put of a short value usually
//! leaves a copy of the value there. A large batch saves those bytes:
//!
//! 1. The put logs only a reference to the value in its entry.
//! 2. If the entry is removed while its commit is still in the batch log, the writer copies the value to a
//!    row of the kind `OLD_VALUE`.
//! 3. When the commit is dropped from the batch log, its rows `OLD_VALUE` are deleted with it.
//!
//! Invariant: for each reference in the batch log, either the entry or its row `OLD_VALUE` exists.

use slatedb::IterationOrder;

use super::{Commit, Writer, log_row};
use crate::error::Result;
use crate::options::Retention;
use crate::store::layout::{self, Entry, FORMAT, State, Stored};
use crate::store::log::{Logged, LoggedValue};
use crate::store::reading::{self, beginning_with};

/// Only a batch with at least this many steps logs references. Smaller batches log copies, so that a watch
/// which replays them needs no extra request for each commit.
const REFERRING_STEPS_MIN: usize = 16;
/// A shorter value is logged as a copy, because a reference would save too little.
const REFERENCED_BYTES_MIN: usize = 32;

impl Writer<'_> {
    /// Whether a put of `value` logs a reference to its entry instead of a copy. `old` is the entry that the
    /// put replaces.
    pub(super) fn should_log_reference(&self, commit: &Commit, old: Option<&Entry>, value: &Stored) -> bool {
        let format_has_references = self.state.format == FORMAT;
        let is_large_batch = commit.step_count >= REFERRING_STEPS_MIN;
        let saves_bytes = matches!(value, Stored::Inline(bytes) if bytes.len() >= REFERENCED_BYTES_MIN);
        // A key that was written recently will probably be replaced again soon. Its value would then need a
        // copy anyway, in a row of its own.
        let is_hot_key = old.is_some_and(|old| self.is_commit_retained(old));
        format_has_references && is_large_batch && saves_bytes && !is_hot_key
    }

    /// Whether the commit that wrote `entry` has not been dropped from the batch log.
    fn is_commit_retained(&self, entry: &Entry) -> bool {
        entry.position.sequence >= self.state.oldest
    }

    /// Copies the value of a removed entry to a row `OLD_VALUE`, if the batch log still refers to the entry.
    pub(super) fn copy_value_for_log(&mut self, entry: &Entry) -> Result<()> {
        match &entry.value {
            Stored::Inline(value) if entry.is_referenced && self.is_commit_retained(entry) => {
                self.put_row(&layout::row(layout::OLD_VALUE, &[&entry.position.to_bytes()]), value)
            }
            Stored::Inline(_) | Stored::Long(_) => Ok(()),
        }
    }

    /// Drops the oldest commits from the batch log until the log fits `retention`, but at most `count`
    /// commits.
    pub(in crate::store) async fn retain(&mut self, retention: Retention, count: u64) -> Result<()> {
        for _ in 0..count {
            // `tail` counts the bytes of all changes so far. `oldest_end` is its value after the oldest
            // commit.
            let State { sequence, oldest, oldest_end, tail, .. } = self.state;
            let keeps_oldest = match retention {
                Retention::All => true,
                Retention::Commits(commits_max) => {
                    let commits_in_log = sequence - (oldest - 1);
                    commits_in_log <= commits_max
                }
                Retention::Bytes(bytes_max) => {
                    let bytes_after_oldest = tail - oldest_end;
                    bytes_after_oldest < bytes_max
                }
            };
            let is_log_empty = oldest > sequence;
            if keeps_oldest || is_log_empty {
                break;
            }
            self.drop_oldest().await?;
        }
        Ok(())
    }

    /// Drops the oldest commit of the batch log. The log must not be empty.
    pub(in crate::store) async fn drop_oldest(&mut self) -> Result<()> {
        let State { oldest, sequence, .. } = self.state;
        // A commit has one or more rows, its parts.
        let parts = self.log_reader.parts(self.rows, oldest, sequence).await?;
        for (number, _) in (0_u32..).zip(&parts) {
            self.delete_row(&log_row(oldest, number))?;
        }

        let mut may_have_old_values = false;
        for change in Logged::from_parts(oldest, &parts)?.changes {
            match change.put {
                // A long value has rows of its own, and its reference count includes this commit.
                Some((LoggedValue::Stored(value), _deadline)) => self.remove_reference(&value).await?,
                Some((LoggedValue::Reference(_), _deadline)) => may_have_old_values = true,
                None => {}
            }
        }
        if may_have_old_values {
            self.delete_old_values(oldest).await?;
        }

        self.state.oldest += 1;
        self.state.oldest_end = self.read_oldest_end().await?;
        Ok(())
    }

    /// Deletes the rows `OLD_VALUE` of the commit `sequence`.
    async fn delete_old_values(&mut self, sequence: u64) -> Result<()> {
        let bounds = beginning_with(layout::numbered(layout::OLD_VALUE, sequence));
        let mut scan = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
        while let Some((position, _)) = reading::next(&mut scan).await? {
            self.delete_row(&layout::row(layout::OLD_VALUE, &[&position]))?;
        }
        Ok(())
    }

    /// The value that `State::tail` had after the oldest commit of the batch log, or 0 if the log is empty.
    async fn read_oldest_end(&self) -> Result<u64> {
        if self.state.oldest > self.state.sequence {
            return Ok(0);
        }
        let row_key = log_row(self.state.oldest, 0);
        let Some(first_part) = reading::get(self.rows, &row_key).await? else {
            return Err(layout::damaged("a commit of the batch log is missing"));
        };
        Logged::end_of(first_part)
    }
}
