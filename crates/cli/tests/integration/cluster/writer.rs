//! A client that writes `w0`, `w1` and so on, as fast as it can.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;

use pentad_client::{Client, ClientApi as _};
use pentad_testkit::until;

/// The thread ends when it has the only reference to the progress, so also after a failed assertion.
pub(super) struct Writer {
    progress: Arc<AtomicU64>,
    thread: JoinHandle<u64>,
}

impl Writer {
    /// Returns when the writes are under way.
    pub(super) fn start(endpoints: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = until("it connects", || runtime.block_on(Client::connect(endpoints.split(','))));
        let progress = Arc::new(AtomicU64::new(0));
        let shared = Arc::clone(&progress);
        let thread = std::thread::spawn(move || {
            let mut acknowledged = 0;
            while Arc::strong_count(&shared) > 1 {
                if runtime.block_on(client.put(format!("w{acknowledged}"), "x")).is_ok() {
                    acknowledged += 1;
                    shared.store(acknowledged, Relaxed);
                }
            }
            acknowledged
        });
        let writer = Self { progress, thread };
        writer.advance();
        writer
    }

    /// Waits for over 50 more writes.
    pub(super) fn advance(&self) {
        let before = self.progress.load(Relaxed);
        until("the writer goes on", || self.progress.load(Relaxed) > before + 50);
    }

    /// Returns the number of acknowledged writes.
    pub(super) fn stop(self) -> u64 {
        drop(self.progress);
        self.thread.join().unwrap()
    }
}
