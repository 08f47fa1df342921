//! `RunningCalls`: counts the calls of all connections, so that a shutdown can wait for their answers.
//!
//! Invariant: a call that begins after the server has begun to close does not count. It can store nothing.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct RunningCalls {
    count: AtomicU64,
    is_closing: AtomicBool,
    last_ended: Notify,
}

/// Counts one call until it is dropped.
pub(super) struct Counted<'r>(&'r RunningCalls);

impl RunningCalls {
    pub(super) fn begin(&self) -> Option<Counted<'_>> {
        // The count comes first, so that a shutdown either sees this call or is seen by it.
        self.count.fetch_add(1, SeqCst);
        let counted = Counted(self);
        (!self.is_closing.load(SeqCst)).then_some(counted)
    }

    /// Waits for the calls that have begun. Call this after the server has begun to refuse writes.
    pub(crate) async fn finish(&self) {
        self.is_closing.store(true, SeqCst);
        loop {
            let last_ended = self.last_ended.notified();
            if self.count.load(SeqCst) == 0 {
                return;
            }
            last_ended.await;
        }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, SeqCst) == 1 && self.0.is_closing.load(SeqCst) {
            self.0.last_ended.notify_waiters();
        }
    }
}
