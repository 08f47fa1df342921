//! Counts the bytes of new receipts of requests, for the task that removes the old ones.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::Trigger;
use crate::numbers::Timestamp;

/// The receipt of a request is evicted only after this many bytes of newer ones.
const KEPT_BYTES_MIN: u64 = 32 << 20;
const MINUTE_NS: u64 = 60_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct ReceiptCounter {
    bytes: AtomicU64,
    /// The store time from which a receipt wakes the task. Its timer misses a suspension or a step of the clock.
    wake_ns: AtomicU64,
    /// Fires at the first receipt of each minute, and while an eviction is due.
    pub(crate) sweep_is_due: Trigger,
}

impl ReceiptCounter {
    pub(crate) fn add(&self, bytes: u64, now: Timestamp) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if now.0 >= self.wake_ns.load(Ordering::Relaxed) || before + bytes >= KEPT_BYTES_MIN {
            self.wake_ns.store(now.0.saturating_add(MINUTE_NS), Ordering::Relaxed);
            self.sweep_is_due.fire();
        }
    }

    /// Whether an eviction is due. If so, the count begins again.
    pub(crate) fn take_if_full(&self) -> bool {
        let restart = |bytes| (bytes >= KEPT_BYTES_MIN).then_some(0);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, restart).is_ok()
    }
}
