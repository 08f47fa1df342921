//! Hands proposals to openraft in batches.
//!
//! A round of replication costs as much as dozens of small writes, and openraft begins one for every proposal
//! that arrives alone. So new proposals gather while earlier batches are undecided.
//!
//! Invariant: a proposal never waits for later ones, and at most [`WAIT_MAX`] for earlier ones.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use openraft::AsyncRuntime as _;
use tokio::sync::{mpsc, oneshot};

use crate::env;

/// Undecided batches. With two, the leader works on one while the followers work on the other.
const IN_FLIGHT: usize = 2;
/// Bounds the delay on slow disks and links, where more batches have to be in flight.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// The queue of proposals. Dropping it ends its task.
pub(super) struct Proposals<C, R>(mpsc::UnboundedSender<(C, oneshot::Sender<R>)>);

impl<C: Send + 'static, R: Send + 'static> Proposals<C, R> {
    /// Starts the task, which calls `write` for each proposal.
    pub(in crate::raft) fn start<F: Future<Output = R> + Send>(
        write: impl Fn(C) -> F + Send + Sync + 'static,
    ) -> Self {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let task = async move {
            let (mut batches, mut waiting) = (FuturesUnordered::new(), Vec::new());
            loop {
                if batches.len() >= IN_FLIGHT {
                    // The next batch follows in both cases.
                    drop(env::timeout(WAIT_MAX, batches.next()).await);
                }
                while waiting.is_empty() {
                    tokio::select! {
                        biased;
                        Some(_) = batches.next() => {}
                        count = receiver.recv_many(&mut waiting, usize::MAX) => if count == 0 { return },
                    }
                }
                batches.push(join_all(
                    waiting.drain(..).map(|(command, caller)| answer(write(command), caller)),
                ));
            }
        };
        // The task runs beside the tasks of openraft.
        drop(env::RaftRuntime::spawn(task));
        Self(sender)
    }

    /// The result of a proposal; `None` if the runtime is shutting down.
    pub(super) async fn propose(&self, command: C) -> Option<R> {
        let (caller, result) = oneshot::channel();
        self.0.send((command, caller)).ok()?;
        result.await.ok()
    }
}

/// Sends the result of a write to its caller, unless that has given up.
async fn answer<R>(write: impl Future<Output = R>, mut caller: oneshot::Sender<R>) {
    tokio::select! {
        biased;
        () = caller.closed() => {}
        result = write => drop(caller.send(result)),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Duration, Instant, sleep};

    use super::Proposals;

    /// The milliseconds at which proposals are written, if they arrive at these and each takes `round`.
    async fn starts(round: u64, arrivals: [u64; 5]) -> Vec<u128> {
        let begun = Instant::now();
        let proposals = Proposals::start(move |()| async move {
            let start = begun.elapsed().as_millis();
            sleep(Duration::from_millis(round)).await;
            start
        });
        join_all(arrivals.map(async |arrival| {
            sleep(Duration::from_millis(arrival)).await;
            proposals.propose(()).await.unwrap()
        }))
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_gather_behind_two_batches_for_a_limited_time() {
        assert_eq!(starts(4, [1, 2, 3, 4, 20]).await, [1, 2, 5, 5, 20]);
        assert_eq!(starts(1000, [1, 2, 3, 4, 20]).await, [1, 2, 7, 7, 20]);
    }
}
