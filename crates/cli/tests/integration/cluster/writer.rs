//! A client that writes `w0`, `w1` and so on, as fast as it can.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pentad_client::{Client, ClientApi as _};
use pentad_testkit::until;

#[derive(Default)]
struct Progress {
    acknowledged: u64,
    longest_pause: Duration,
}

/// The thread ends when it has the only reference to the progress, so also after a failed assertion.
pub(super) struct Writer {
    progress: Arc<Mutex<Progress>>,
    thread: JoinHandle<u64>,
}

impl Writer {
    /// Returns when the writes are under way.
    pub(super) fn start(endpoints: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = until("it connects", || runtime.block_on(Client::connect(endpoints.split(','))));
        let progress = Arc::new(Mutex::new(Progress::default()));
        let shared = Arc::clone(&progress);
        let thread = std::thread::spawn(move || {
            let (mut acknowledged, mut last) = (0, Instant::now());
            while Arc::strong_count(&shared) > 1 {
                if runtime.block_on(client.put(format!("w{acknowledged}"), "x")).is_ok() {
                    acknowledged += 1;
                    let mut progress = shared.lock().unwrap();
                    *progress =
                        Progress { acknowledged, longest_pause: progress.longest_pause.max(last.elapsed()) };
                    last = Instant::now();
                }
            }
            acknowledged
        });
        let writer = Self { progress, thread };
        writer.advance();
        writer
    }

    /// Waits for over 50 more writes. Returns the longest pause between two writes since the last call.
    pub(super) fn advance(&self) -> Duration {
        let before = self.progress.lock().unwrap().acknowledged;
        until("the writer goes on", || self.progress.lock().unwrap().acknowledged > before + 50);
        std::mem::take(&mut self.progress.lock().unwrap().longest_pause)
    }

    /// Returns the number of acknowledged writes.
    pub(super) fn stop(self) -> u64 {
        drop(self.progress);
        self.thread.join().unwrap()
    }
}
