//! Evaluates the conditions of a batch, and its *quota*: the limit that the batch sets on the number of keys.
//!
//! `Writer::apply` evaluates all conditions before the first operation, and checks the quota after the last
//! operation. Both see only live keys.
//!
//! Invariant: a condition sees the earlier commits in the writer's transaction, and no operation of its own
//! batch.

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
    /// Whether all conditions among `steps` hold. `spaces` has the namespace of each step.
    ///
    /// Each lookup can cost a request to the object store, so several conditions are evaluated concurrently.
    pub(super) async fn all_conditions_hold(&mut self, steps: &[Step], spaces: &[Space]) -> Result<bool> {
        let is_condition = |step: &Step| matches!(step, Step::When { .. } | Step::WhenRange { .. });
        let conditions = Vec::from_iter(steps.iter().zip(spaces).filter(|(step, _)| is_condition(step)));
        for chunk in conditions.chunks(STEPS_MAX) {
            let row_keys = self.rows_of(chunk.iter().copied());
            self.prefetch(row_keys).await?;
            let checks = Vec::from_iter(chunk.iter().map(|(step, space)| self.holds(**space, step)));
            let verdicts = stream::iter(checks).buffered(reading::LANES);
            let all_hold = verdicts.try_all(std::future::ready).await?;
            if !all_hold {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the condition `step` holds in `space`. True for a step that is no condition.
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
            | Step::SaturatingIncrement { .. }
            | Step::SetExpiry { .. }
            | Step::Rename { .. }
            | Step::DropNamespace(_) => Ok(true),
        }
    }

    async fn key_holds(&self, space: Space, key: &Bytes, expect: &Expect) -> Result<bool> {
        let Some(entry) = self.live_merged(space, key).await? else { return Ok(*expect == Expect::Absent) };
        Ok(match expect {
            Expect::Absent => false,
            Expect::Present => true,
            Expect::Unmodified(sequence) => entry.position.sequence == *sequence,
            Expect::Value(value) => {
                // The lengths are compared first, because reading a long value costs requests.
                entry.value.length() == value.len() as u64
                    && reading::value(self.rows, &entry.value).await? == *value
            }
        })
    }

    /// Whether `range` has exactly `keys` live keys, and no commit after `since` has written one of them.
    async fn range_holds(&self, space: Space, range: &KeyRange, keys: u64, since: u64) -> Result<bool> {
        let Some(bounds) = reading::rows_of_keys(space, range) else { return Ok(keys == 0) };
        let mut scan = reading::scan(self.rows, bounds, IterationOrder::Ascending).await?;
        let mut count = 0;
        while let Some((_, encoded)) = reading::next(&mut scan).await? {
            let entry = Entry::from_bytes(encoded)?;
            if entry.is_live(self.now_ns) {
                count += 1;
                if count > keys || entry.position.sequence > since {
                    return Ok(false);
                }
            }
        }
        Ok(count == keys)
    }

    /// The number of entries in `space` that have not expired.
    pub(super) async fn count_live_entries(&self, space: Space) -> Result<u64> {
        ExpiredCounts::default().live(self.rows, &self.state, space, self.now_ns).await
    }

    /// Refuses a batch that has left more than `keys_max` keys in `space`. `keys_before` is the number before
    /// the batch. A batch that does not raise the number passes, so a keyspace above its limit can still
    /// shrink.
    pub(super) async fn check_quota(&self, space: Space, keys_max: u64, keys_before: u64) -> Result<()> {
        let keys = self.count_live_entries(space).await?;
        if keys <= keys_max.max(keys_before) {
            return Ok(());
        }
        let text =
            format!("the keyspace would have {keys} keys, and the limit is {keys_max}; nothing was written");
        Err(Error::new(ErrorKind::LimitExceeded, text))
    }
}
