//! `Senders`: lets only a few commits of a client send spooled values at a time.
//!
//! Each such commit has some of its values in memory, and may occupy one of the server's uploads.
//!
//! Invariant: no commit depends on the future of another, which may never be polled again. So a commit goes on
//! without its share if no sender has made progress for [`STALL_TIME`].

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::keyspace::turn::wait_until;

const SENDERS_MAX: usize = 8;
const STALL_TIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Senders {
    shares: Semaphore,
    /// Grows with each call that has succeeded.
    progress: AtomicU64,
}

impl Default for Senders {
    fn default() -> Self {
        Self { shares: Semaphore::new(SENDERS_MAX), progress: AtomicU64::new(0) }
    }
}

impl Senders {
    /// Waits for a share, with timers on `runtime`. `None` if the other senders have stalled.
    pub(super) async fn join(&self, runtime: &Handle) -> Option<SemaphorePermit<'_>> {
        let mut share = pin!(self.shares.acquire());
        loop {
            let progress = self.progress.load(Relaxed);
            let timer = pin!(wait_until(runtime, Instant::now() + STALL_TIME));
            match select(share.as_mut(), timer).await {
                Either::Left((share, _)) => return Some(share.expect("nobody closes the semaphore")),
                Either::Right(_) if self.progress.load(Relaxed) == progress => return None,
                Either::Right(_) => {}
            }
        }
    }

    pub(super) fn note_progress(&self) {
        self.progress.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn f35_a_commit_waits_only_while_the_other_senders_make_progress() {
        let senders = Senders::default();
        let runtime = Handle::current();
        let shares = join_all((0..SENDERS_MAX).map(|_| senders.join(&runtime))).await;
        assert!(shares.iter().all(Option::is_some));

        let start = Instant::now();
        let work = async {
            for _ in 0..10 {
                tokio::time::sleep(STALL_TIME * 4 / 5).await;
                senders.note_progress();
            }
        };
        let (share, ()) = tokio::join!(senders.join(&runtime), work);
        assert!(share.is_none());
        assert!((STALL_TIME * 8..=STALL_TIME * 11).contains(&start.elapsed()));

        drop(shares);
        assert!(senders.join(&runtime).await.is_some());
    }
}
