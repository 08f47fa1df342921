//! Evaluates the conditions and the quota of a batch.
//!
//! Invariant: a condition sees the earlier commits of its group, and no operation of its own batch.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{Expect, KeyRange, Step};
use slatedb::IterationOrder;

use super::Writer;
use super::lookups::STEPS_MAX;
use crate::error::{Error, ErrorKind, Result};
use crate::store::deadlines::ExpiredCounts;
use crate::store::layout::{Entry, Space};
use crate::store::reading;

impl Writer<'_> {
    /// Whether all conditions among `steps` hold, each in its namespace. Their requests run concurrently.
    pub(super) async fn all_hold(&mut self, steps: &[Step], spaces: &[Space]) -> Result<bool> {
        let is_condition = |step: &Step| matches!(step, Step::When { .. } | Step::WhenRange { .. });
        let conditions = Vec::from_iter(steps.iter().zip(spaces).filter(|(step, _)| is_condition(step)));
        for conditions in conditions.chunks(STEPS_MAX) {
            self.prefetch(self.rows_of(conditions.iter().copied())).await?;
            let checks = Vec::from_iter(conditions.iter().map(|(step, space)| self.holds(**space, step)));
            if !stream::iter(checks).buffered(reading::LANES).try_all(std::future::ready).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether `step` holds in `space`. An operation always does.
    async fn holds(&self, space: Space, step: &Step) -> Result<bool> {
        match step {
            Step::When { key, expect } => self.key_holds(space, key, expect).await,
            Step::WhenRange { range, keys, since } => self.range_holds(space, range, *keys, *since).await,
            Step::InNamespace(_)
            | Step::Put { .. }
            | Step::PutHashed { .. }
            | Step::Delete { .. }
            | Step::DeleteWithHashed { .. }
            | Step::DeleteHashed { .. }
            | Step::DeleteRange { .. }
            | Step::Increment { .. }
            | Step::SetExpiry { .. }
            | Step::Rename { .. }
            | Step::DropNamespace(_) => Ok(true),
        }
    }

    async fn key_holds(&self, space: Space, key: &Bytes, expect: &Expect) -> Result<bool> {
        let Some(found) = self.live_merged(space, key).await? else { return Ok(*expect == Expect::Absent) };
        Ok(match expect {
            Expect::Absent => false,
            Expect::Present => true,
            Expect::Unmodified(sequence) => found.position.sequence == *sequence,
            Expect::Value(value) => {
                found.value.length() == value.len() as u64
                    && reading::value(self.rows, &found.value).await? == *value
            }
        })
    }

    /// Whether `range` has exactly `keys` live keys, and no commit after `since` has written one of them.
    async fn range_holds(&self, space: Space, range: &KeyRange, keys: u64, since: u64) -> Result<bool> {
        let Some(bounds) = reading::rows_of_keys(space, range) else { return Ok(keys == 0) };
        let mut found = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
        let mut count = 0;
        while let Some((_, entry)) = reading::next(&mut found).await? {
            let entry = Entry::from_bytes(entry)?;
            if entry.is_live(self.now_ns) {
                count += 1;
                if count > keys || entry.position.sequence > since {
                    return Ok(false);
                }
            }
        }
        Ok(count == keys)
    }

    pub(super) async fn live_entries(&self, space: Space) -> Result<u64> {
        ExpiredCounts::default().live(self.rows, &self.state, space, self.now_ns).await
    }

    /// Refuses a batch that leaves more than `keys_max` keys in `space`, and more than the `before` keys that
    /// it found there.
    pub(super) async fn check_quota(&self, space: Space, keys_max: u64, before: u64) -> Result<()> {
        let keys = self.live_entries(space).await?;
        if keys <= keys_max.max(before) {
            return Ok(());
        }
        let text =
            format!("the keyspace would have {keys} keys, and the limit is {keys_max}; nothing was written");
        Err(Error::new(ErrorKind::LimitExceeded, text))
    }
}
