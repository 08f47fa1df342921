//! Hands proposals to openraft in batches.
//!
//! A *proposal* is a command whose caller waits for its result. A round of replication costs as much as
//! dozens of small writes, and openraft begins one for every proposal that arrives alone. So one task
//! collects the proposals, and hands them over together as a *batch*. A batch is *in flight* until all its
//! callers have their results. For each batch, the task takes these steps:
//!
//! 1. While two batches are in flight, it waits up to 5 ms for one of them to end. New proposals gather
//!    meanwhile.
//! 2. It takes all waiting proposals, or waits for the first one.
//! 3. With eight or more recent callers, it waits until two thirds of them have proposed again. That takes up
//!    to 5 ms, and ends 1 to 2 ms after the last batch in flight.
//! 4. It packs the proposals into log entries, and hands those to openraft. Adjacent short writes share one
//!    entry, a bundle.
//!
//! Invariant: a proposal waits at most [`WAIT_MAX`] for earlier proposals. Under load it may wait as long
//! again for later proposals.

use std::cell::LazyCell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::AsyncRuntime as _;
use pentad_protocol::wire::{Command, command_result};
use tokio::sync::{mpsc, oneshot};

use crate::command::bundled_bytes;
use crate::env;
use crate::planted::{Bug, planted};
use crate::raft::types::CommandResults;

/// With this many batches in flight, new proposals gather. With two, the leader works on one batch while the
/// followers work on the other.
const IN_FLIGHT_TARGET: usize = 2;
/// The limit of each wait. It bounds the delay on slow disks and links, where more batches have to be in
/// flight.
const WAIT_MAX: Duration = Duration::from_millis(5);
/// From this many recent callers on, a batch waits for two thirds of them. Callers that have their results
/// propose again one after the other, and the first of them would otherwise take a round for itself.
const CALLERS_MIN: usize = 8;
/// How long a batch waits for returning callers after the last batch in flight has ended.
const RETURN_MAX: Duration = Duration::from_millis(1);
const BUNDLE_BYTES_MAX: usize = 256 << 10;
/// The most writes of a bundle. The limit is needed because a repeated request reads all results of its
/// bundle.
const BUNDLE_WRITES_MAX: usize = 512;

/// The result of one command, or the error `E` of its entry. `Ok(None)` means that the entry was applied, and
/// has given no result for the command.
type Answer<E> = Result<Option<command_result::Result>, E>;
/// The channel on which a caller waits. It is closed if the caller has given up.
type Caller<E> = oneshot::Sender<Answer<E>>;

/// The commands that share one entry of the log, and their callers in the same order.
struct PendingEntry<E> {
    commands: Vec<Command>,
    callers: Vec<Caller<E>>,
}

/// The queue of proposals. Dropping it ends its task.
pub(super) struct Proposals<E>(mpsc::UnboundedSender<(Command, Caller<E>)>);

impl<E: Clone + Send + 'static> Proposals<E> {
    /// Starts the task. It calls `write` with the commands of each entry, and expects their results in the
    /// same order. `may_bundle` says whether the cluster has enabled bundles. A call of it also asks the leader to
    /// enable them, so `pack_entries` calls it only when needed.
    pub(in crate::raft) fn start<F: Future<Output = Result<CommandResults, E>> + Send>(
        write: impl Fn(Vec<Command>) -> F + Send + Sync + 'static,
        may_bundle: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let task = async move {
            // The batches in flight. They make progress only while this task polls them, so every wait below
            // polls them too.
            let mut batches = FuturesUnordered::new();
            // The proposals for the next batch.
            let mut waiting = Vec::new();
            // An estimate of the callers that write at the same time. It decays by about an eighth per batch.
            let mut recent_callers = 0;
            let mut last_batch_size = 0;
            loop {
                // Step 1. The next batch follows whether a batch has ended or the time has run out.
                if batches.len() >= IN_FLIGHT_TARGET {
                    drop(env::timeout(WAIT_MAX, batches.next()).await);
                }

                // Step 2. A count of 0 means that the queue was dropped.
                while waiting.is_empty() {
                    tokio::select! {
                        biased;
                        Some(_) = batches.next() => {}
                        count = receiver.recv_many(&mut waiting, usize::MAX) => if count == 0 { return },
                    }
                }

                // Step 3.
                if recent_callers >= CALLERS_MIN {
                    let callers_returned = receive_until(&mut receiver, &mut waiting, recent_callers * 2 / 3);
                    // `count` serves only to poll all batches in flight to their end.
                    let batches_ended = batches.by_ref().count();
                    let overdue = batches_ended.then(|_| env::sleep(RETURN_MAX));
                    drop(env::timeout(WAIT_MAX, select(pin!(callers_returned), pin!(overdue))).await);
                }
                // The callers of the last batch stand in for all callers in flight. The estimate rises at
                // once, and falls slowly. For example, 10 waiting callers and 14 in flight make it 24, so the
                // next batch waits for 16. If only one caller remains, it falls to 21, 18, 15 and so on.
                let callers_in_flight = if batches.is_empty() { 0 } else { last_batch_size };
                recent_callers = (waiting.len() + callers_in_flight).max(recent_callers * 7 / 8);
                last_batch_size = waiting.len();

                // Step 4.
                let entries = pack_entries(waiting.drain(..), &may_bundle).into_iter();
                let writes = entries.map(|entry| answer_callers(write(entry.commands), entry.callers));
                batches.push(join_all(writes));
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

/// Receives into `waiting` until it has at least `count` items, or the channel is closed.
async fn receive_until<T>(receiver: &mut mpsc::UnboundedReceiver<T>, waiting: &mut Vec<T>, count: usize) {
    while waiting.len() < count {
        let received = receiver.recv_many(waiting, usize::MAX).await;
        if received == 0 {
            break;
        }
    }
}

/// Packs `proposals` into log entries, in their order. Drops the proposals whose callers have given up.
fn pack_entries<E>(
    proposals: impl Iterator<Item = (Command, Caller<E>)>,
    may_bundle: impl Fn() -> bool,
) -> Vec<PendingEntry<E>> {
    let mut entries = Vec::<PendingEntry<E>>::new();
    // The bytes that the last entry can still take.
    let mut free_bytes = 0;
    // A call of `may_bundle` also notes that bundles are wanted, so it is called only when two writes could
    // really share an entry.
    let may_bundle = LazyCell::new(may_bundle);
    for (command, caller) in proposals.filter(|(_, caller)| !caller.is_closed()) {
        // A command that may not be bundled counts as endless. It joins no entry, and leaves no space in its
        // own.
        let bytes = bundled_bytes(&command).unwrap_or(usize::MAX);
        match entries.last_mut() {
            Some(entry) if bytes <= free_bytes && entry.commands.len() < BUNDLE_WRITES_MAX && *may_bundle => {
                entry.commands.push(command);
                entry.callers.push(caller);
            }
            _ => {
                entries.push(PendingEntry { commands: vec![command], callers: vec![caller] });
                free_bytes = BUNDLE_BYTES_MAX;
            }
        }
        free_bytes = free_bytes.saturating_sub(bytes);
    }
    entries
}

/// Waits for the `write` of an entry, and sends each caller its result. Stops waiting if all callers have
/// given up.
async fn answer_callers<E: Clone>(
    write: impl Future<Output = Result<CommandResults, E>>,
    mut callers: Vec<Caller<E>>,
) {
    let all_gave_up = async {
        for caller in &mut callers {
            caller.closed().await;
        }
    };
    let mut results = tokio::select! {
        biased;
        () = all_gave_up => return,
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

    use super::{Command, Proposals, oneshot, pack_entries};

    #[test]
    fn only_adjacent_short_writes_share_an_entry_and_only_after_the_first_bundle() {
        use pentad_protocol::wire::{Put, RequestId, Write, command, operation};
        // The number of writes in each entry, for puts whose values have these lengths.
        let writes_per_entry = |lengths: &[usize], may_bundle: bool| {
            let mut proposals = Vec::new();
            let mut receivers = Vec::new();
            for &length in lengths {
                let put = operation::Kind::Put(Put { value: vec![0; length].into(), ..Put::default() });
                let kind = command::Kind::Write(Write { operations: vec![put.into()], ..Write::default() });
                let request = Some(RequestId::default());
                let (caller, receiver) = oneshot::channel();
                proposals.push((Command { request, kind: Some(kind), ..Command::default() }, caller));
                // The length 0 stands for a caller that has given up, so its receiver is dropped.
                if length > 0 {
                    receivers.push(receiver);
                }
            }
            let entries = pack_entries::<()>(proposals.into_iter(), || may_bundle);
            Vec::from_iter(entries.iter().map(|entry| entry.callers.len()))
        };
        // The abandoned put is dropped. A value of 8 KiB or more gets an entry of its own.
        assert_eq!(writes_per_entry(&[1, 0, 1, 9_000, 1, 1, 1], true), [2, 1, 3]);
        // A bundle ends at 256 KiB, or at 512 writes.
        assert_eq!(writes_per_entry(&[8_000; 40], true), [32, 8]);
        assert_eq!(writes_per_entry(&[1; 600], true), [512, 88]);
        // The first bundle is not applied yet.
        assert_eq!(writes_per_entry(&[1, 1], false), [1, 1]);
    }

    /// Proposes one command at each of the times `arrivals`, and returns the times at which the commands are
    /// written. Each write takes `round_ms`. All times are in milliseconds.
    async fn write_times<const N: usize>(round_ms: u64, arrivals: [u64; N]) -> Vec<u128> {
        let begun = Instant::now();
        let write = move |_| async move {
            let start = begun.elapsed().as_millis();
            sleep(Duration::from_millis(round_ms)).await;
            // The error carries the time of the write back to the caller.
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
        // The first two proposals go at once. The next two wait until the first batch ends, at 1 + 4.
        assert_eq!(write_times(4, [1, 2, 3, 4, 20]).await, [1, 2, 5, 5, 20]);
        // With slow rounds they wait only for `WAIT_MAX` after the second batch, until 2 + 5.
        assert_eq!(write_times(1000, [1, 2, 3, 4, 20]).await, [1, 2, 7, 7, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn after_many_callers_a_proposal_waits_a_moment_for_the_others() {
        // Nine callers at once make the queue expect them back. The checks begin with the last of the nine.
        let arrivals = [1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 3, 20];
        // The first batch ends at 4, and the proposals of 2 and 3 wait for `RETURN_MAX` more.
        assert_eq!(write_times(3, arrivals).await[8..], [1, 5, 5, 20]);
        // With slow rounds they wait for `WAIT_MAX`, until 2 + 5.
        assert_eq!(write_times(1000, arrivals).await[8..11], [1, 7, 7]);
    }
}
