//! Keeps the values of the batch log readable, and drops its oldest commits.
//!
//! Invariant: for each reference of a retained commit, either the entry or its row `o` exists.

use slatedb::IterationOrder;

use super::{Commit, Writer};
use crate::error::Result;
use crate::options::Retention;
use crate::store::layout::{self, Entry, FORMAT, State, Stored};
use crate::store::log::{Logged, LoggedValue};
use crate::store::reading::{self, beginning_with};

/// Smaller batches log copies, so a watch that replays them needs no request for each commit.
const REFERRING_STEPS_MIN: usize = 16;
/// A reference to a shorter value saves too little.
const REFERENCED_BYTES_MIN: usize = 32;

impl Writer<'_> {
    /// Whether the batch log refers to the entry of a put, and takes no copy of its value.
    pub(super) fn logs_reference(&self, commit: &Commit, old: Option<&Entry>, value: &Stored) -> bool {
        // The value of a hot key would need its copy soon, in a row of its own.
        let is_hot = old.is_some_and(|old| old.position.sequence >= self.state.oldest);
        self.state.format == FORMAT
            && commit.steps >= REFERRING_STEPS_MIN
            && matches!(value, Stored::Inline(bytes) if bytes.len() >= REFERENCED_BYTES_MIN)
            && !is_hot
    }

    /// Copies the value of a removed entry, if the batch log still refers to it.
    pub(super) fn keep_for_log(&mut self, entry: &Entry) -> Result<()> {
        match &entry.value {
            Stored::Inline(value) if entry.is_referenced && entry.position.sequence >= self.state.oldest => {
                self.put_row(&layout::row(layout::OLD_VALUE, &[&entry.position.to_bytes()]), value)
            }
            Stored::Inline(_) | Stored::Long(_) => Ok(()),
        }
    }

    /// Drops up to `count` commits that are outside the window of `retention` from the batch log.
    pub(in crate::store) async fn retain(&mut self, retention: Retention, count: u64) -> Result<()> {
        for _ in 0..count {
            let State { sequence, oldest, oldest_end, tail, .. } = self.state;
            let is_kept = match retention {
                Retention::All => true,
                Retention::Commits(commits) => sequence - (oldest - 1) <= commits,
                Retention::Bytes(bytes) => tail - oldest_end < bytes,
            };
            if is_kept || oldest > sequence {
                break;
            }
            self.drop_oldest().await?;
        }
        Ok(())
    }

    /// Drops the oldest commit of the batch log, which must have one.
    pub(in crate::store) async fn drop_oldest(&mut self) -> Result<()> {
        let State { oldest, sequence, .. } = self.state;
        let parts = self.log.parts(self.rows, oldest, sequence).await?;
        let mut has_references = false;
        for (part, _) in (0_u32..).zip(&parts) {
            self.delete_row(&layout::row(layout::LOG, &[&oldest.to_be_bytes(), &part.to_be_bytes()]))?;
        }
        for change in Logged::from_parts(oldest, &parts)?.changes {
            match change.put {
                Some((LoggedValue::Stored(value), _)) => self.release(&value).await?,
                Some((LoggedValue::Reference(_), _)) => has_references = true,
                None => {}
            }
        }
        if has_references {
            let bounds = beginning_with(layout::numbered(layout::OLD_VALUE, oldest));
            let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
            while let Some((key, _)) = reading::next(&mut found).await? {
                self.delete_row(&layout::row(layout::OLD_VALUE, &[&key]))?;
            }
        }
        self.state.oldest += 1;
        self.state.oldest_end = if self.state.oldest > self.state.sequence {
            0
        } else {
            let first = layout::row(layout::LOG, &[&self.state.oldest.to_be_bytes(), &0_u32.to_be_bytes()]);
            let head = reading::get(self.rows, &first).await?;
            let head = head.ok_or_else(|| layout::damaged("a commit of the batch log is missing"))?;
            Logged::end_of(head)?
        };
        Ok(())
    }
}
