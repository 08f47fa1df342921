//! Sends a file to the disk while it is still being appended to, so that a later sync has little left to wait
//! for. Each real file has a [`Writeback`], and calls it after every write and for every sync.
//!
//! 1. The file is divided into *steps* of 2 MiB. A write that completes a step sends a request to the
//!    *helper*, a thread that starts on demand.
//! 2. The helper asks the system to start writing the completed steps.
//! 3. After every four steps without a sync, the helper also syncs the file, because a device may keep much
//!    in a cache of its own.
//! 4. The helper ends when no request has come for a while.
//!
//! The *owner* is the code that writes the file and calls `sync`. There are two further cases:
//!
//! - An owner that makes short writes and syncs at least once in each step leaves little unsynced. Its steps
//!   cause no request, so such a file gets no helper.
//! - `begin_sync` asks the helper for a sync at once, however few bytes were written.
//!
//! Only Linux has a call for step 2. On other systems, the helper only syncs.
//!
//! Invariant: no guarantee of durability depends on this module, and it hides no error. The system reports a
//! failed writeback only once, so the first error is kept: every later write and sync of the file fails with
//! it. A sync first waits for the helper's call.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::memory::page_cache::start_writeback;

/// The unit of writeback. It is a multiple of every page size, so no later append meets a page in flight.
const STEP_BYTES: u64 = 2 << 20;
/// The helper syncs when this much was written back since the last sync.
const SYNC_BYTES: u64 = 4 * STEP_BYTES;
/// The helper ends after this time without a request.
const LINGER: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Writeback {
    /// The last helper that was started. Its thread may have ended.
    helper: Mutex<Option<Helper>>,
    progress: Arc<Progress>,
    /// Whether the owner of the file has synced it since the last completed step. Relaxed, because it only
    /// saves work.
    is_synced: AtomicBool,
}

#[derive(Debug)]
struct Helper {
    requests: Sender<Request>,
    thread: JoinHandle<()>,
}

/// Work for the helper.
#[derive(Clone, Debug, Default)]
struct Request {
    /// The byte range of the completed steps to write back.
    steps: Option<Range<u64>>,
    /// Whether to sync the file, however few bytes are unsynced.
    must_sync: bool,
}

impl Request {
    /// One request that covers the work of both.
    fn join(self, next: Self) -> Self {
        let steps = match (self.steps, next.steps) {
            (Some(first), Some(second)) => Some(first.start.min(second.start)..first.end.max(second.end)),
            (first, second) => first.or(second),
        };
        Self { steps, must_sync: self.must_sync || next.must_sync }
    }
}

/// The state that the owner shares with the helper.
#[derive(Debug, Default)]
struct Progress {
    /// The bytes that the helper has written back since the last sync. The lock is held during each writeback
    /// and each sync.
    unsynced_bytes: Mutex<u64>,
    /// The first failed writeback or sync. It is set under the lock, and writes read it without.
    failure: OnceLock<io::Error>,
}

impl Writeback {
    /// Fails if a writeback or a sync of the file has failed.
    #[inline]
    pub(super) fn check(&self) -> io::Result<()> {
        match self.progress.failure.get() {
            None => Ok(()),
            Some(failure) => Err(earlier_failure(failure)),
        }
    }

    /// Asks for the writeback of the steps that a write to `written` has completed.
    #[inline]
    pub(super) fn after_write(&self, file: &Arc<fs::File>, written: Range<u64>) {
        let is_short = written.end - written.start < STEP_BYTES;
        let steps = completed_steps(written);
        if steps.is_empty() {
            return;
        }
        // The swap clears the flag for the next step. A write of a whole step or more needs the helper even
        // after a sync, because that write alone leaves much unsynced.
        let was_synced = self.is_synced.swap(false, Ordering::Relaxed);
        if was_synced && is_short {
            return;
        }
        self.send(file, Request { steps: Some(steps), must_sync: false });
    }

    /// Asks the helper to sync the file, and does not wait.
    pub(super) fn begin_sync(&self, file: &Arc<fs::File>) {
        self.send(file, Request { steps: None, must_sync: true });
    }

    /// Gives a request to the helper. Starts a new helper if none is running.
    #[cold]
    fn send(&self, file: &Arc<fs::File>, request: Request) {
        let mut helper = self.helper.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = helper.as_ref() {
            // The send fails if the thread has ended. A request that arrives just as the thread ends is lost,
            // which only leaves more work for the next sync.
            let is_sent = current.requests.send(request.clone()).is_ok();
            if is_sent {
                return;
            }
        }
        if let Some(ended) = helper.take() {
            ended.stop();
        }
        let (sender, receiver) = mpsc::channel();
        let file = Arc::clone(file);
        let progress = Arc::clone(&self.progress);
        let run_helper = move || progress.run_helper(&file, request, &receiver);
        // Without a thread, the next sync does the work.
        let thread = std::thread::Builder::new().name("pentad-sync".to_owned()).spawn(run_helper).ok();
        *helper = thread.map(|thread| Helper { requests: sender, thread });
    }

    /// Waits until the helper is between two calls, and then calls `sync`. After an earlier failure, this
    /// returns that error instead.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.is_synced.store(true, Ordering::Relaxed);
        let mut unsynced_bytes = self.progress.unsynced_bytes();
        *unsynced_bytes = 0;
        self.check()?;
        sync().inspect_err(|error| self.progress.note_failure(error))
    }
}

#[cold]
fn earlier_failure(failure: &io::Error) -> io::Error {
    io::Error::new(failure.kind(), format!("an earlier sync of the file has failed: {failure}"))
}

impl Progress {
    fn unsynced_bytes(&self) -> MutexGuard<'_, u64> {
        self.unsynced_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_failure(&self, error: &io::Error) {
        // An interrupted call has dropped no page.
        if error.kind() != io::ErrorKind::Interrupted {
            self.failure.get_or_init(|| io::Error::new(error.kind(), error.to_string()));
        }
    }

    /// The thread of the helper. Serves `first`, and then the `later` requests until they stop coming.
    fn run_helper(&self, file: &fs::File, first: Request, later: &Receiver<Request>) {
        let mut next = Some(first);
        while let Some(request) = next {
            // Serve all waiting requests together.
            let Request { steps, must_sync } = later.try_iter().fold(request, Request::join);
            let step_bytes = steps.as_ref().map_or(0, |steps| steps.end - steps.start);
            // A count of `SYNC_BYTES` forces the sync.
            let bytes = if must_sync { SYNC_BYTES } else { step_bytes };
            let write_back = || steps.map_or(Ok(()), |steps| start_writeback(file, steps));
            self.advance(bytes, write_back, || file.sync_data());
            next = later.recv_timeout(LINGER).ok();
        }
    }

    /// Calls `write_back` and counts its `bytes`. Then calls `sync` if enough bytes are unsynced. Keeps the
    /// first error for the owner.
    fn advance(
        &self,
        bytes: u64,
        write_back: impl FnOnce() -> io::Result<()>,
        sync: impl FnOnce() -> io::Result<()>,
    ) {
        let mut unsynced_bytes = self.unsynced_bytes();
        *unsynced_bytes += bytes;
        let mut result = write_back();
        if *unsynced_bytes >= SYNC_BYTES {
            *unsynced_bytes = 0;
            result = result.and_then(|()| sync());
        }
        if let Err(error) = result {
            self.note_failure(&error);
        }
    }
}

impl Helper {
    /// Closes the channel, and waits until the helper has served its last request.
    fn stop(self) {
        drop(self.requests);
        // The result of the join says nothing: the helper only makes system calls, and records their errors.
        drop(self.thread.join());
    }
}

impl Drop for Writeback {
    fn drop(&mut self) {
        // The helper holds the file open, so it must end here. Its error is dropped, because the next user
        // of unsynced bytes writes them again.
        if let Some(helper) = self.helper.lock().unwrap_or_else(PoisonError::into_inner).take() {
            helper.stop();
        }
    }
}

/// The byte range of the steps that a write to `written` completes. A write from 1 MiB to 5 MiB completes the
/// two steps from 0 to 4 MiB.
fn completed_steps(written: Range<u64>) -> Range<u64> {
    let round_down = |offset: u64| offset / STEP_BYTES * STEP_BYTES;
    round_down(written.start)..round_down(written.end)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::{STEP_BYTES, SYNC_BYTES, Writeback, completed_steps};

    #[test]
    fn f07_a_sync_returns_the_error_of_a_helper_even_if_later_helpers_succeed() {
        let lost = || Err(io::Error::other("lost pages"));
        // The helper fails once, in its sync or in its writeback, and then has some successful calls.
        for (later_successes, fails_in_sync) in [(0, true), (2, true), (2, false)] {
            let writeback = Writeback::default();
            if fails_in_sync {
                writeback.progress.advance(SYNC_BYTES, || Ok(()), lost);
            } else {
                writeback.progress.advance(STEP_BYTES, lost, || Ok(()));
            }
            for _ in 0..later_successes {
                writeback.progress.advance(SYNC_BYTES, || Ok(()), || Ok(()));
            }
            for _ in 0..2 {
                assert!(writeback.sync(|| Ok(())).unwrap_err().to_string().ends_with("lost pages"));
            }
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn f07_a_begun_sync_reaches_the_file_and_the_next_sync_returns_its_error() {
        // Linux refuses to sync a pipe.
        let (_reader, writer) = io::pipe().unwrap();
        let pipe = Arc::new(std::fs::File::from(std::os::fd::OwnedFd::from(writer)));
        let writeback = Writeback::default();
        writeback.begin_sync(&pipe);
        writeback.helper.lock().unwrap().take().expect("a helper has started").stop();
        assert_eq!(writeback.sync(|| Ok(())).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn a_file_that_is_synced_often_gets_no_helper() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let writeback = Writeback::default();
        let complete_step =
            |step: u64| writeback.after_write(&file, step * STEP_BYTES - 1..step * STEP_BYTES);
        // A write of one byte completes each step, and a sync comes before each write.
        for step in 1..10 {
            writeback.sync(|| Ok(())).unwrap();
            complete_step(step);
        }
        assert!(writeback.helper.lock().unwrap().is_none());

        // The first step without a sync starts the helper.
        complete_step(10);
        assert!(writeback.helper.lock().unwrap().is_some());
        drop(writeback);
        assert_eq!(Arc::strong_count(&file), 1, "the helper has ended");
    }

    #[test]
    fn appends_of_any_length_start_each_full_step_once() {
        let mut end = 0;
        let mut started = 0;
        // The appends end before a boundary between steps, on it, and after it. The last append ends one byte
        // before the end of the fifth step.
        for length in [128, STEP_BYTES - 129, 1, 0, 1, 3 * STEP_BYTES, STEP_BYTES - 2] {
            let steps = completed_steps(end..end + length);
            end += length;
            assert!(steps.start == started && steps.end <= end, "{steps:?} at {end}");
            started = steps.end;
        }
        assert_eq!(started, 4 * STEP_BYTES);
    }
}
