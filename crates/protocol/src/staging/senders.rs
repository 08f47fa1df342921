//! `Senders`: lets only a few commits of a client send spooled values at a time.
//!
//! Each such commit has some of its values in memory, and may occupy one of the server's uploads.
//!
//! No commit may depend on the future of another, which may never be polled again. So if no sender has made
//! progress for [`STALL_TIME`], the waiting commits write the present shares off, and queue for new ones.
//!
//! Invariant: each stall admits only [`SENDERS_MAX`] further commits, and a commit waits through at most
//! [`STALLS_MAX`] stalls in a row.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::keyspace::turn::wait_until;
use crate::wire::{Failure, FailureKind};

const SENDERS_MAX: usize = 8;
const STALL_TIME: Duration = Duration::from_secs(5);
const STALLS_MAX: u32 = 6;

#[derive(Debug)]
pub(crate) struct Senders {
    shares: Mutex<Arc<Semaphore>>,
    /// Grows with each call that has succeeded.
    progress: AtomicU64,
}

impl Default for Senders {
    fn default() -> Self {
        Self { shares: Mutex::new(new_shares()), progress: AtomicU64::new(0) }
    }
}

fn new_shares() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(SENDERS_MAX))
}

impl Senders {
    fn shares(&self) -> MutexGuard<'_, Arc<Semaphore>> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a share, with timers on `runtime`.
    pub(super) async fn join(&self, runtime: &Handle) -> Result<OwnedSemaphorePermit, Failure> {
        let mut stalls = 0;
        while stalls < STALLS_MAX {
            let progress = self.progress.load(Relaxed);
            if let Some(share) = self.queue_for_present_shares(runtime).await {
                return Ok(share);
            }
            stalls = if self.progress.load(Relaxed) == progress { stalls + 1 } else { 0 };
        }
        let seconds = (STALL_TIME * STALLS_MAX).as_secs();
        let text = format!("the store has taken no stream for {seconds} s; nothing was written");
        Err(Failure::new(FailureKind::Unavailable, text))
    }

    /// Returns `None` once these shares are written off.
    async fn queue_for_present_shares(&self, runtime: &Handle) -> Option<OwnedSemaphorePermit> {
        let shares = Arc::clone(&self.shares());
        let mut share = pin!(Arc::clone(&shares).acquire_owned());
        loop {
            let progress = self.progress.load(Relaxed);
            let timer = pin!(wait_until(runtime, Instant::now() + STALL_TIME));
            if let Either::Left((share, _)) = select(share.as_mut(), timer).await {
                return Some(share.expect("nobody closes the semaphore"));
            }
            let mut present = self.shares();
            if !Arc::ptr_eq(&present, &shares) {
                return None;
            }
            if self.progress.load(Relaxed) == progress {
                *present = new_shares();
                return None;
            }
        }
    }

    pub(super) fn note_progress(&self) {
        self.progress.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join_all, try_join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn f35_a_commit_waits_only_while_the_other_senders_make_progress() {
        let senders = Senders::default();
        let runtime = Handle::current();
        let _shares = try_join_all((0..SENDERS_MAX).map(|_| senders.join(&runtime))).await.unwrap();

        let start = Instant::now();
        let work = async {
            for _ in 0..10 {
                tokio::time::sleep(STALL_TIME * 4 / 5).await;
                senders.note_progress();
            }
        };
        let join = async { senders.join(&runtime).await.map(|_| start.elapsed()) };
        let (waited, ()) = tokio::join!(join, work);
        assert!((STALL_TIME * 8..=STALL_TIME * 11).contains(&waited.unwrap()));
    }

    /// After one stall, all waiting commits read their values into memory at once.
    #[tokio::test(start_paused = true)]
    async fn f14_an_outage_admits_few_senders_and_fails_the_others() {
        let senders = Senders::default();
        let runtime = Handle::current();
        let start = Instant::now();
        let joined = join_all((0..1_000).map(|_| senders.join(&runtime))).await;
        assert_eq!(joined.iter().flatten().count(), SENDERS_MAX * STALLS_MAX as usize);
        assert_eq!(start.elapsed().as_secs(), (STALL_TIME * STALLS_MAX).as_secs());
        assert!(senders.join(&runtime).await.is_ok());
    }
}
