//! Hands proposals to openraft in batches.
//!
//! A round of replication costs as much as dozens of small writes, and openraft begins one for every proposal
//! that arrives alone. So new proposals gather while earlier batches are undecided. Adjacent short writes of a
//! batch share one entry.
//!
//! - While two batches of writes are uncommitted, the leader gathers new writes for up to 5 ms.
//! - With eight or more recent callers, it then waits until two thirds of them are back. That takes up to 5
//!   ms, and ends 1 to 2 ms after the earlier batches are decided.
//!
//! Invariant: a proposal waits at most [`WAIT_MAX`] for earlier proposals. Under load it may wait as long again
//! for later proposals.

use std::cell::LazyCell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::AsyncRuntime as _;
use pentad_protocol::wire::complete::{Command, command_result};
use tokio::sync::{mpsc, oneshot};

use crate::command::bundled_bytes;
use crate::env;
use crate::planted::{Bug, planted};
use crate::raft::types::CommandResults;

/// The number of undecided batches from which new proposals gather. With two, the leader works on one batch while
/// the followers work on the other.
const IN_FLIGHT: usize = 2;
/// Bounds the delay on slow disks and links, where more batches have to be in flight.
const WAIT_MAX: Duration = Duration::from_millis(5);
/// With this many recent callers, a batch waits for two thirds of them. Answered callers return one after the other,
/// and the first one would otherwise take a round for itself.
const CALLERS_MIN: usize = 8;
/// How long a batch waits for returning callers after the earlier batches are decided.
const RETURN_MAX: Duration = Duration::from_millis(1);
/// The most bytes of a bundle.
const BUNDLE_BYTES_MAX: usize = 256 << 10;
/// The most writes of a bundle. A repeated request reads all results of its bundle.
const BUNDLE_WRITES_MAX: usize = 512;

type Answer<E> = Result<Option<command_result::Result>, E>;
type Caller<E> = oneshot::Sender<Answer<E>>;

/// The commands that share one entry of the log, and their callers in the same order.
struct PendingEntry<E> {
    commands: Vec<Command>,
    callers: Vec<Caller<E>>,
}

/// The queue of proposals. Dropping it ends its task.
pub(super) struct Proposals<E>(mpsc::UnboundedSender<(Command, Caller<E>)>);

impl<E: Clone + Send + 'static> Proposals<E> {
    /// Starts the task, which calls `write` with the commands of each entry.
    pub(in crate::raft) fn start<F: Future<Output = Result<CommandResults, E>> + Send>(
        write: impl Fn(Vec<Command>) -> F + Send + Sync + 'static,
        may_bundle: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let task = async move {
            let mut batches = FuturesUnordered::new();
            let mut waiting = Vec::new();
            // An estimate of the callers that write at the same time. It decays by about an eighth per batch.
            let mut recent_callers = 0;
            let mut last_batch_size = 0;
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
                if recent_callers >= CALLERS_MIN {
                    let returned = async {
                        while waiting.len() < recent_callers * 2 / 3 {
                            let received = receiver.recv_many(&mut waiting, usize::MAX).await;
                            if received == 0 {
                                break;
                            }
                        }
                    };
                    // Counting drives all earlier batches to their end.
                    let overdue = batches.by_ref().count().then(|_| env::sleep(RETURN_MAX));
                    drop(env::timeout(WAIT_MAX, select(pin!(returned), pin!(overdue))).await);
                }
                let undecided = if batches.is_empty() { 0 } else { last_batch_size };
                recent_callers = (waiting.len() + undecided).max(recent_callers * 7 / 8);
                last_batch_size = waiting.len();
                let entries = entries(waiting.drain(..), &may_bundle).into_iter();
                batches.push(join_all(entries.map(|entry| answer(write(entry.commands), entry.callers))));
            }
        };
        // The task runs beside the tasks of openraft.
        drop(env::RaftRuntime::spawn(task));
        Self(sender)
    }

    /// The result of a proposal; `None` if the runtime is shutting down.
    pub(super) async fn propose(&self, command: Command) -> Option<Answer<E>> {
        let (caller, result) = oneshot::channel();
        self.0.send((command, caller)).ok()?;
        result.await.ok()
    }
}

/// The entries for the proposals whose callers still wait, in order.
fn entries<E>(
    proposals: impl Iterator<Item = (Command, Caller<E>)>,
    may_bundle: impl Fn() -> bool,
) -> Vec<PendingEntry<E>> {
    let mut entries = Vec::<PendingEntry<E>>::new();
    // The bytes that the last entry can still take.
    let mut space = 0;
    // Asking marks bundles as wanted, so only two writes that could share an entry ask.
    let may_bundle = LazyCell::new(may_bundle);
    for (command, caller) in proposals.filter(|(_, caller)| !caller.is_closed()) {
        let bytes = bundled_bytes(&command).unwrap_or(usize::MAX);
        match entries.last_mut() {
            Some(entry) if bytes <= space && entry.commands.len() < BUNDLE_WRITES_MAX && *may_bundle => {
                entry.commands.push(command);
                entry.callers.push(caller);
            }
            _ => {
                entries.push(PendingEntry { commands: vec![command], callers: vec![caller] });
                space = BUNDLE_BYTES_MAX;
            }
        }
        space = space.saturating_sub(bytes);
    }
    entries
}

/// Sends the results of an entry to its callers, unless all of them have given up.
async fn answer<E: Clone>(
    write: impl Future<Output = Result<CommandResults, E>>,
    mut callers: Vec<Caller<E>>,
) {
    let mut results = tokio::select! {
        biased;
        () = async { for caller in &mut callers { caller.closed().await } } => return,
        results = write => results.map(Vec::into_iter),
    };
    if planted(Bug::BundleResultsSwapped) {
        callers.reverse();
    }
    for caller in callers {
        let answer = match &mut results {
            Ok(results) => Ok(results.next()),
            Err(error) => Err(error.clone()),
        };
        drop(caller.send(answer));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Duration, Instant, sleep};

    use super::{Command, Proposals, entries, oneshot};

    #[test]
    fn only_adjacent_short_writes_share_an_entry_and_only_if_all_members_know_bundles() {
        use pentad_protocol::wire::complete::{Put, RequestId, Write, command, operation};
        let sizes = |lengths: &[usize], may_bundle| {
            let mut waiting = Vec::new();
            let proposals = lengths.iter().map(|length| {
                let put = operation::Kind::Put(Put { value: vec![0; *length].into(), ..Put::default() });
                let kind = command::Kind::Write(Write { operations: vec![put.into()], ..Write::default() });
                let (caller, result) = oneshot::channel();
                // The caller of an empty value has given up.
                waiting.extend((*length > 0).then_some(result));
                (
                    Command { request: Some(RequestId::default()), kind: Some(kind), ..Command::default() },
                    caller,
                )
            });
            Vec::from_iter(entries::<()>(proposals, || may_bundle).iter().map(|entry| entry.callers.len()))
        };
        assert_eq!(sizes(&[1, 0, 1, 9_000, 1, 1, 1], true), [2, 1, 3]);
        assert_eq!(sizes(&[8_000; 40], true), [32, 8]);
        assert_eq!(sizes(&[1; 600], true), [512, 88]);
        assert_eq!(sizes(&[1, 1], false), [1, 1]);
    }

    /// The milliseconds at which proposals are written, if they arrive at these and each takes `round`.
    async fn starts<const N: usize>(round: u64, arrivals: [u64; N]) -> Vec<u128> {
        let begun = Instant::now();
        let write = move |_| async move {
            let start = begun.elapsed().as_millis();
            sleep(Duration::from_millis(round)).await;
            Err(start)
        };
        let proposals = Proposals::start(write, || true);
        join_all(arrivals.map(async |arrival| {
            sleep(Duration::from_millis(arrival)).await;
            proposals.propose(Command::default()).await.unwrap().unwrap_err()
        }))
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_gather_behind_two_batches_for_a_limited_time() {
        assert_eq!(starts(4, [1, 2, 3, 4, 20]).await, [1, 2, 5, 5, 20]);
        assert_eq!(starts(1000, [1, 2, 3, 4, 20]).await, [1, 2, 7, 7, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn after_many_callers_a_proposal_waits_a_moment_for_the_others() {
        let arrivals = [1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 3, 20];
        assert_eq!(starts(3, arrivals).await[8..], [1, 5, 5, 20]);
        assert_eq!(starts(1000, arrivals).await[8..11], [1, 7, 7]);
    }
}
