//! Finds and counts the entries that have expired and are not removed yet.
//!
//! Expired keys leave with later commits. Each group of commits removes up to 128 of them, and one more for
//! each of its steps. The store records the progress, so writes and counts skip the deadlines that it has
//! passed.
//!
//! Invariants: no deadline row exists at or before the [`Watermark`] of a state, so scans skip the tombstones there.
//! The watermark never passes the store time.

use std::collections::HashMap;
use std::ops::Bound;

use slatedb::{DbReadOps, IterationOrder};

use super::layout::{self, EntryKey, Fields, Space, State, damaged};
use super::reading;
use crate::error::Result;

/// The deadline and the position in the key of a deadline row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark(pub(super) [u8; 20]);

impl Watermark {
    /// The watermark after all deadlines up to `now_ns`.
    fn at(now_ns: u64) -> Self {
        let mut bytes = [u8::MAX; 20];
        bytes[..8].copy_from_slice(&now_ns.to_be_bytes());
        Self(bytes)
    }

    /// Passes up to `count` entries that have expired by `now_ns`, and calls `each` with their entry keys.
    pub(super) async fn advance<R: DbReadOps + Sync>(
        &mut self,
        rows: &R,
        now_ns: u64,
        count: usize,
        mut each: impl FnMut(EntryKey),
    ) -> Result<()> {
        let end = Self::at(now_ns);
        if *self >= end {
            return Ok(());
        }
        let [after, last] = [*self, end].map(|mark| layout::row(layout::EXPIRING, &[&mark.0]));
        let bounds = (Bound::Excluded(after), Bound::Included(last));
        let mut found = reading::scan(rows, bounds, IterationOrder::Ascending).await?;
        for _ in 0..count {
            let Some((key, entry_key)) = reading::next(&mut found).await? else {
                *self = end;
                break;
            };
            let passed = Self(Fields(key).array()?);
            each(EntryKey::from_bytes(&entry_key)?);
            *self = passed;
        }
        Ok(())
    }
}

/// The expired entries of one state. A later count of this state reads only the deadlines since.
#[derive(Debug, Default)]
pub(super) struct ExpiredCounts {
    state: State,
    counted: Watermark,
    by_space: HashMap<Space, u64>,
}

impl ExpiredCounts {
    /// The number of live entries in `space` at `now_ns`.
    pub(super) async fn live<R: DbReadOps + Sync>(
        &mut self,
        rows: &R,
        state: &State,
        space: Space,
        now_ns: u64,
    ) -> Result<u64> {
        let Some(total) = reading::total(rows, state, space).await? else { return Ok(0) };
        if self.state != *state || self.counted > Watermark::at(now_ns) {
            *self = Self { state: *state, counted: state.swept, by_space: HashMap::new() };
        }
        let count = |entry_key: EntryKey| *self.by_space.entry(entry_key.space()).or_default() += 1;
        self.counted.advance(rows, now_ns, usize::MAX, count).await?;
        let expired = self.by_space.get(&space).copied().unwrap_or(0);
        total
            .checked_sub(expired)
            .ok_or_else(|| damaged(format!("{expired} of {total} entries have expired")))
    }
}
