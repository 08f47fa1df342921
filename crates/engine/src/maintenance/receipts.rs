//! Removes the receipts of requests: after ten minutes, or earlier if they take too much space.
//!
//! A client that repeats a request gets the result from its receipt, and the store does not apply the request
//! twice. A background task calls `Maintenance::sweep_receipts`, which walks all receipts of requests and
//! removes two kinds:
//!
//! - A receipt that is ten minutes old has *expired*.
//! - A younger receipt may be *evicted*. Each time 32 MiB of new receipts have come, the sweep evicts the
//!   receipts that were written before the previous eviction.
//!
//! Only a receipt whose id consists of a client and a request number can be evicted. The same commit raises
//! the client's watermark to that number (`write/receipt.rs`). A request up to that number that has no
//! receipt fails with an unknown outcome. A watermark expires ten minutes after it was last written.
//!
//! Invariant: no request applies twice within ten minutes.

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

/// Receipts and watermarks expire after ten minutes.
const LIFETIME_NS: u64 = 600_000_000_000;
/// The most removals in one commit, because other commits wait for it.
const COMMIT_KEYS_MAX: usize = 1024;

impl Maintenance {
    /// Whether the store has any receipt of a request, or any watermark.
    pub(super) fn has_receipts(&self) -> bool {
        !self.receipt_keys(Bound::Included(REQUESTS), 1).is_empty()
    }

    /// Removes the expired receipts and watermarks, and evicts receipts if that is due. The statistics report
    /// a failure.
    pub(super) fn sweep_receipts(&self) {
        self.state.background_errors.record("removing old receipts", self.try_sweep_receipts());
    }

    fn try_sweep_receipts(&self) -> Result<()> {
        let mut last_eviction = self.last_eviction.lock().unwrap_or_else(PoisonError::into_inner);
        let mut keys = self.receipt_keys(Bound::Included(REQUESTS), COMMIT_KEYS_MAX);
        // No receipt is older than the time 0, so the sweep evicts nothing unless an eviction is due.
        let mut evicted_before = Timestamp(0);
        let is_eviction_due = self.state.receipts.take_if_full();
        if is_eviction_due {
            evicted_before = *last_eviction;
            *last_eviction = self.state.time.now();
        }
        while let Some(last_key) = keys.last()
            && !self.state.lifecycle.closing.load(Ordering::Acquire)
        {
            self.remove_old(&keys, evicted_before)?;
            keys = self.receipt_keys(Bound::Excluded(last_key), COMMIT_KEYS_MAX);
        }
        Ok(())
    }

    /// Up to `count` keys of receipts and watermarks, ascending from `from`. All receipts sort before the
    /// watermarks. Unreadable keys are skipped.
    fn receipt_keys(&self, from: Bound<&[u8]>, count: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let (_, end) = prefix_bounds(WATERMARKS);
        self.state.index.try_each_system((from, end.as_ref().map(Vec::as_slice)), |key| {
            if let Ok(key) = key {
                keys.push(key.to_vec());
            }
            if keys.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        keys
    }

    /// Removes the entries among `keys` that have expired, and evicts the receipts from before
    /// `evicted_before`, in one commit. `keys` must ascend.
    fn remove_old(&self, keys: &[Vec<u8>], evicted_before: Timestamp) -> Result<()> {
        let now = self.state.time.now();
        let mut removed = Vec::new();
        // The highest evicted request number of each client, by the key of the client's watermark.
        let mut raised_watermarks = BTreeMap::new();
        for key in keys {
            let value = match self.state.verified_system_value(key) {
                // A damaged receipt must not stop the sweep. It stays, so that `verify` or a repeat of the
                // request reports the damage.
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                value => value?,
            };
            // Receipts and watermarks begin with the time at which they were written.
            let time_bytes = value.and_then(|value| value.first_chunk::<8>().copied());
            let written_ns = time_bytes.map_or(0, u64::from_le_bytes);
            let has_expired = now.0.saturating_sub(written_ns) >= LIFETIME_NS;
            // An expired watermark stays if this commit raises it.
            if has_expired && !raised_watermarks.contains_key(key) {
                removed.push(key);
            } else if written_ns < evicted_before.0
                && let Some((watermark_key, number)) = watermark_of(key)
            {
                // The keys ascend, so the highest number of a client is inserted last.
                raised_watermarks.insert(watermark_key, number);
                removed.push(key);
            }
        }
        if removed.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::new();
        batch.durability(Durability::Os);
        for (key, evicted_number) in raised_watermarks {
            // A watermark never moves back.
            let old_number = read_watermark(&self.state, &key)?.unwrap_or(0);
            let value = [now.0, evicted_number.max(old_number)].map(u64::to_le_bytes).concat();
            batch.contents.put_system(&key, value.into());
        }
        for key in removed {
            batch.contents.delete_system(key);
        }
        self.committer.run(Job::Commit(Box::new(batch))).map(drop)
    }
}
