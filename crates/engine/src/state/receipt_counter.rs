//! Counts the bytes of new receipts of requests, for the task that removes the old ones.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::Trigger;

/// The receipt of a request is evicted only after this many bytes of newer ones.
const KEPT_BYTES_MIN: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(crate) struct ReceiptCounter {
    bytes: AtomicU64,
    /// Fires at the first receipt, and while an eviction is due.
    pub(crate) sweep_is_due: Trigger,
}

impl ReceiptCounter {
    pub(crate) fn add(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before == 0 || before + bytes >= KEPT_BYTES_MIN {
            self.sweep_is_due.fire();
        }
    }

    /// Whether an eviction is due. If so, the count begins again.
    pub(crate) fn take_if_full(&self) -> bool {
        let restart = |bytes| (bytes >= KEPT_BYTES_MIN).then_some(1);
        self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, restart).is_ok()
    }
}
