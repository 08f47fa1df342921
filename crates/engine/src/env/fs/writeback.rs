//! Writes a file back while it is still being appended to, so that a later sync has little left to wait for.
//! A helper thread also syncs it now and then, because a device may keep much in a cache of its own.
//!
//! Invariant: no guarantee of durability depends on this module, and it hides no error. The system reports a failed
//! writeback only once, so a sync first waits for the helper and returns its error.

use std::ops::Range;
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::{fs, io};

use crate::env::lock::Mutex;
use crate::env::memory::page_cache::start_writeback;

/// The unit of writeback. It is a multiple of every page size, so no later append meets a page in flight.
const STEP_BYTES: u64 = 2 << 20;
/// The helper syncs when this much was written back since the last sync.
const SYNC_BYTES: u64 = 4 * STEP_BYTES;

/// The writeback of one file.
#[derive(Debug, Default)]
pub(super) struct Writeback(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    unsynced_bytes: u64,
    helper: Option<JoinHandle<io::Result<()>>>,
    /// The error of a helper, until a sync returns it.
    failure: Option<io::Error>,
}

impl Writeback {
    /// Starts the writeback of the steps that a write to `written` has completed.
    #[inline]
    pub(super) fn after_write(&self, file: &Arc<fs::File>, written: Range<u64>) -> io::Result<()> {
        let steps = completed(written);
        if steps.is_empty() {
            return Ok(());
        }
        start_writeback(file, steps.clone())?;
        let file = Arc::clone(file);
        self.sync_ahead(steps.end - steps.start, move || file.sync_data());
        Ok(())
    }

    fn sync_ahead(&self, bytes: u64, sync: impl FnOnce() -> io::Result<()> + Send + 'static) {
        // If the lock is held, a sync is under way.
        let Ok(mut state) = self.0.try_lock() else { return };
        state.unsynced_bytes += bytes;
        if state.unsynced_bytes >= SYNC_BYTES && state.helper.as_ref().is_none_or(JoinHandle::is_finished) {
            state.join();
            // Without a thread, the next sync does the work.
            state.helper = std::thread::Builder::new().name("pentad-sync".to_owned()).spawn(sync).ok();
        }
    }

    /// Calls `sync` while no helper runs, unless a helper has failed.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.join();
        state.failure.take().map_or_else(sync, Err)
    }
}

impl State {
    fn join(&mut self) {
        self.unsynced_bytes = 0;
        let Some(helper) = self.helper.take() else { return };
        if let Err(error) = helper.join().unwrap_or_else(|_| Err(io::Error::other("a sync panicked"))) {
            self.failure.get_or_insert(error);
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // The helper holds the file open. Nobody relies on bytes that were never synced.
        self.join();
    }
}

fn completed(written: Range<u64>) -> Range<u64> {
    written.start / STEP_BYTES * STEP_BYTES..written.end / STEP_BYTES * STEP_BYTES
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{STEP_BYTES, SYNC_BYTES, Writeback, completed};

    #[test]
    fn f07_a_sync_returns_the_error_of_a_helper_even_if_later_helpers_succeed() {
        for later in [0, 2] {
            let writeback = Writeback::default();
            writeback.sync_ahead(SYNC_BYTES, || Err(io::Error::other("lost pages")));
            for _ in 0..later {
                while !writeback.0.lock().unwrap().helper.as_ref().unwrap().is_finished() {
                    std::thread::yield_now();
                }
                writeback.sync_ahead(SYNC_BYTES, || Ok(()));
            }
            assert_eq!(writeback.sync(|| Ok(())).unwrap_err().to_string(), "lost pages");
        }
    }

    #[test]
    fn a_file_that_is_synced_often_gets_no_helper() {
        let writeback = Writeback::default();
        for _ in 0..10 {
            writeback.sync_ahead(STEP_BYTES, || Err(io::Error::other("a helper ran")));
            writeback.sync(|| Ok(())).unwrap();
        }
    }

    #[test]
    fn appends_of_any_length_start_each_full_step_once() {
        let (mut end, mut started) = (0, 0);
        for length in [128, STEP_BYTES - 129, 1, 0, 1, 3 * STEP_BYTES, STEP_BYTES - 2] {
            let steps = completed(end..end + length);
            end += length;
            assert!(steps.start == started && steps.end <= end, "{steps:?} at {end}");
            started = steps.end;
        }
        assert_eq!(started, 4 * STEP_BYTES);
    }
}
