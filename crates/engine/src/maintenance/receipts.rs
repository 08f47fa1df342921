//! Removes the receipts of requests: after ten minutes, or earlier if they take too much space.
//!
//! One task does this work. Each time 32 MiB of new ones have come, it also evicts those from before the
//! previous time. An eviction leaves the client's highest evicted number for ten minutes. Requests up to that
//! number without a receipt fail with an unknown outcome.
//!
//! Invariant: no request applies twice within those ten minutes. An early eviction raises the *watermark* of
//! the client in the same commit, and the store refuses unknown requests up to that number.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::tasks::Maintenance;
use crate::error::{ErrorKind, Result};
use crate::format::keyspace::prefix_bounds;
use crate::numbers::Timestamp;
use crate::options::Durability;
use crate::write::batch::Batch;
use crate::write::executor::Executor;
use crate::write::job::Job;
use crate::write::receipt::{REQUESTS, WATERMARKS, read_watermark, watermark_of};

const LIFETIME_NS: u64 = 600_000_000_000;
/// The most removals in one commit, because other commits wait for it.
const COMMIT_KEYS_MAX: usize = 1024;

impl Maintenance {
    pub(super) fn has_receipts(&self) -> bool {
        !self.receipt_keys(Bound::Included(REQUESTS), 1).is_empty()
    }

    pub(super) fn sweep_receipts(&self) {
        self.state.background_errors.record("removing old receipts", self.try_sweep_receipts());
    }

    fn try_sweep_receipts(&self) -> Result<()> {
        let mut last_eviction = self.last_eviction.lock().unwrap_or_else(PoisonError::into_inner);
        let mut keys = self.receipt_keys(Bound::Included(REQUESTS), COMMIT_KEYS_MAX);
        let mut evicted_before = Timestamp(0);
        if self.state.receipts.take_if_full() {
            evicted_before = std::mem::replace(&mut *last_eviction, self.state.time.now());
        }
        while let Some(last) = keys.last()
            && !self.state.lifecycle.closing.load(Ordering::Acquire)
        {
            self.remove_old(&keys, evicted_before)?;
            keys = self.receipt_keys(Bound::Excluded(last), COMMIT_KEYS_MAX);
        }
        Ok(())
    }

    /// The next readable keys of receipts, and then of watermarks.
    fn receipt_keys(&self, from: Bound<&[u8]>, count: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let (_, end) = prefix_bounds(WATERMARKS);
        self.state.index.try_each_system((from, end.as_ref().map(Vec::as_slice)), |key| {
            keys.extend(key.map(<[u8]>::to_vec));
            if keys.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        keys
    }

    /// Removes the entries among `keys` that have outlived [`LIFETIME_NS`], and evicts the clients' receipts from
    /// before `evicted_before`.
    fn remove_old(&self, keys: &[Vec<u8>], evicted_before: Timestamp) -> Result<()> {
        let now = self.state.time.now();
        let mut removed = Vec::new();
        let mut watermarks = BTreeMap::new();
        for key in keys {
            let value = match self.state.verified_system_value(key) {
                // A damaged receipt stays for `verify` and for a repeat to report, and must not stop the sweep.
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                value => value?,
            };
            // Receipts and watermarks begin with the time at which they were written.
            let time = value.and_then(|value| value.first_chunk().copied()).map_or(0, u64::from_le_bytes);
            if now.0.saturating_sub(time) >= LIFETIME_NS && !watermarks.contains_key(key) {
                removed.push(key);
            } else if time < evicted_before.0
                && let Some((watermark, number)) = watermark_of(key)
            {
                // The keys ascend, so the highest number stays.
                watermarks.insert(watermark, number);
                removed.push(key);
            }
        }
        if removed.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.durability(Durability::Os);
        for (key, number) in watermarks {
            let number = number.max(read_watermark(&self.state, &key)?.unwrap_or(0));
            batch.contents.put_system(&key, [now.0, number].map(u64::to_le_bytes).concat().into());
        }
        for key in removed {
            batch.contents.delete_system(key);
        }
        self.committer.run(Job::Commit(Box::new(batch))).map(drop)
    }
}
