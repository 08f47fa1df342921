//! Finds and counts the entries that have expired and are not removed yet.
//!
//! Each entry with a deadline has a *deadline row*. Its key is the deadline and the position of the entry, so
//! these rows sort by deadline. A [`Watermark`] is a cursor in them, and has two uses:
//!
//! - The sweep removes expired entries, a few with each group of commits. The counters of the store
//!   ([`State`]) record its watermark.
//! - [`ExpiredCounts`] continues from there to the present, and subtracts the expired entries from the stored
//!   number of entries.
//!
//! Invariants: no deadline row exists at or before the watermark of a state, so scans skip the tombstones
//! there. The watermark never passes the store time.

use std::collections::HashMap;
use std::ops::Bound;

use slatedb::{DbReadOps, IterationOrder};

use super::layout::{self, EntryKey, Fields, Space, State, damaged};
use super::reading;
use crate::error::Result;

/// The key of a deadline row without its kind: the deadline (8 bytes) and the position (12), both big-endian.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark(pub(super) [u8; 20]);

impl Watermark {
    /// The watermark after all deadlines up to `now_ns`.
    fn at(now_ns: u64) -> Self {
        let mut bytes = [u8::MAX; 20];
        bytes[..8].copy_from_slice(&now_ns.to_be_bytes());
        Self(bytes)
    }

    /// The key that a deadline row at this watermark has.
    fn row(self) -> Vec<u8> {
        layout::row(layout::EXPIRING, &[&self.0])
    }

    /// Moves the watermark over up to `count` entries that have expired by `now_ns`, and calls `each` with
    /// their entry keys.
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
        let bounds = (Bound::Excluded(self.row()), Bound::Included(end.row()));
        let mut scan = reading::scan(rows, bounds, IterationOrder::Ascending).await?;
        for _ in 0..count {
            let Some((key, value)) = reading::next(&mut scan).await? else {
                *self = end;
                break;
            };
            let watermark_of_row = Self(Fields(key).array()?);
            each(EntryKey::from_bytes(&value)?);
            *self = watermark_of_row;
        }
        Ok(())
    }
}

/// The numbers of expired entries in one state of the store. A later call for the same state reads only the
/// deadlines that have passed since the last call.
#[derive(Debug, Default)]
pub(super) struct ExpiredCounts {
    state: State,
    /// `by_space` includes the deadline rows up to here.
    counted: Watermark,
    /// The number of expired entries in each namespace.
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
        // The counts do not apply to another state, or to an earlier time than they have reached.
        if self.state != *state || self.counted > Watermark::at(now_ns) {
            *self = Self { state: *state, counted: state.swept, by_space: HashMap::new() };
        }
        let count_entry = |entry_key: EntryKey| *self.by_space.entry(entry_key.space()).or_default() += 1;
        self.counted.advance(rows, now_ns, usize::MAX, count_entry).await?;
        let expired = self.by_space.get(&space).copied().unwrap_or(0);
        total
            .checked_sub(expired)
            .ok_or_else(|| damaged(format!("{expired} of {total} entries have expired")))
    }
}
