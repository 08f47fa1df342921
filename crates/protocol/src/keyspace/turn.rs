//! Asks the leader for a turn, renews and releases it, and finds the fences of its write.
//!
//! 1. The transaction queues in [`OwnTurns`], behind the transactions of the same handle on the same keys.
//! 2. It sends a request with a random ticket. It repeats the request until the turn begins; the ticket
//!    keeps its position in the leader's queue.
//! 3. For an exclusive transaction, a task renews the turn twice per second.
//! 4. The commit ends the turn, or else the drop of the [`Turn`] releases it.
//!
//! If the leader grants no turn, the transaction pauses for a random time, and goes on without one.
//!
//! On the wire, a fence is a condition that can never hold. The leader removes it only if the lock is intact.
//!
//! The request fails at the client's deadline. The transactions in the handle's queue then fail too, each
//! when it has waited for that long.
//!
//! The first transaction on a key lets the next one ask when it gets its turn, or after the length of that
//! turn. So the leader usually has two turns of a handle on a key.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use pentad_keyspace::turns::{Claim, FENCE, Queue, Renewals};
use pentad_keyspace::{Error, ErrorKind, KeyRange, Result, Turn};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, unconstrained};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Transport;
use crate::wire::{
    Condition, Failure, FailureKind, TurnKeys, TurnRequest, TurnResponse, Write, call, condition::Expect,
    reply,
};

/// A transaction that gets no turn pauses for a random number of these steps, below `PAUSE_STEP_COUNT`.
const PAUSE_STEP: Duration = Duration::from_micros(80);
const PAUSE_STEP_COUNT: u32 = 256;
/// The pause between the renewals of an exclusive turn.
const RENEWAL_PERIOD: Duration = Duration::from_millis(500);

/// The transactions of one handle that wait for turns. Only the first transaction on each key asks the
/// leader. So a burst of transactions costs the leader nothing, and other clients do not wait behind the
/// whole burst.
#[derive(Debug, Default)]
pub struct OwnTurns {
    queue: Queue,
    /// Tells the queued transactions that a request has failed because the leader was unavailable or too
    /// slow.
    unserved: Notify,
}

impl OwnTurns {
    /// Implements [`Keyspace::claim`](pentad_keyspace::Keyspace::claim): returns the turn and whether it is a
    /// lock, or `None` if the leader grants no turn. The timers and the release run on `runtime`.
    ///
    /// The leader has the time `deadline` to grant the turn. The wait behind the handle's other transactions
    /// counts towards that time only after the leader has failed to serve one of them.
    pub async fn claim<T: Transport + Clone + 'static>(
        &self,
        transport: &T,
        runtime: &Handle,
        claim: &Claim,
        deadline: Duration,
    ) -> Result<Option<(Turn, bool)>> {
        let request = Box::pin(ask_leader(transport, runtime, claim, deadline));
        self.claim_with(runtime, claim, deadline, request).await
    }

    /// Queues like [`OwnTurns::claim`], but gets the turn from the future `ask`. That future is polled only
    /// when the transaction is the first of this handle on its keys.
    pub async fn claim_with(
        &self,
        runtime: &Handle,
        claim: &Claim,
        deadline: Duration,
        ask: impl Future<Output = Result<Option<(Turn, bool)>>>,
    ) -> Result<Option<(Turn, bool)>> {
        let time_out_from = |start: Instant| async move {
            wait_until(runtime, start + deadline).await;
            Err(no_turn_within(deadline))
        };
        // Two timers can end the wait. The timer in `request` starts when this transaction asks the leader.
        // The timer in `give_up` counts from `queued_at`, but applies only after some request of this handle
        // has failed. So a long queue is no error while the leader serves it, and a dead leader does not cost
        // each queued transaction a whole deadline in turn.
        let queued_at = Instant::now();
        let unserved = self.unserved.notified();
        let give_up = async {
            unserved.await;
            time_out_from(queued_at).await
        };
        let request = async {
            // The handle's own queue takes the claim as an ordinary turn; only the leader gets its lease. If
            // that queue is full, the transaction asks the leader at once. The local ticket ends with this
            // block, so the next transaction asks as soon as this one has its answer.
            let local_ticket = self.queue.turn(&claim.clone().with_lease(None));
            if let Some(ticket) = &local_ticket {
                ticket.ready().await;
            }
            let answer = race(ask, time_out_from(Instant::now())).await;
            if answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
                self.unserved.notify_waiters();
            }
            answer
        };
        race(request, give_up).await
    }
}

/// The result of the future that ends first. The other future is dropped.
async fn race<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let (result, _slower) = select(pin!(one), pin!(other)).await.factor_first();
    result
}

/// Sleeps until `end`. The timer runs in a task of `runtime`, because a timer panics if it is polled after
/// its runtime has stopped. If `runtime` has stopped, this returns at once.
pub(crate) async fn wait_until(runtime: &Handle, end: Instant) {
    let mut timer = tokio::task::JoinSet::new();
    timer.spawn_on(async move { sleep_until(end).await }, runtime);
    unconstrained(timer.join_next()).await;
}

fn no_turn_within(deadline: Duration) -> Error {
    let text = format!(
        "the transaction got no turn on its keys within {} ms; nothing was written",
        deadline.as_millis()
    );
    Failure::new(FailureKind::Overloaded, text).into()
}

/// The request for the turn of `claim`, with a new random ticket.
fn request_for(claim: &Claim) -> Result<TurnRequest> {
    let mut namespaces = claim.namespaces().map(|(name, spans)| TurnKeys {
        namespace: name.to_owned(),
        ranges: spans.iter().map(|span| KeyRange::of(span.clone()).into()).collect(),
    });
    // The request has its first namespace in fields of its own, and all further namespaces in `others`.
    let TurnKeys { namespace, ranges } = namespaces.next().unwrap_or_default();
    Ok(TurnRequest {
        namespace,
        ranges,
        others: namespaces.collect(),
        length_ms: u32::try_from(claim.length().as_millis()).unwrap_or(u32::MAX),
        ticket: Some(getrandom::u64().map_err(std::io::Error::from)?),
        lock: claim.is_lock(),
        exclusive: claim.is_exclusive(),
        ..TurnRequest::default()
    })
}

/// Repeats the request until the leader grants or refuses the turn. The flag in the result says whether the
/// turn is a lock. `deadline` limits only the renewals; the caller limits the wait.
async fn ask_leader<T: Transport + Clone + 'static>(
    transport: &T,
    runtime: &Handle,
    claim: &Claim,
    deadline: Duration,
) -> Result<Option<(Turn, bool)>> {
    let request = request_for(claim)?;
    // The guard exists before the wait, so a transaction that gives up removes its ticket from the leader's
    // queue.
    let mut release = Release {
        transport: transport.clone(),
        runtime: runtime.clone(),
        id: request.ticket,
        renewing: None,
    };
    let length = claim.length().min(Claim::SERVED_LENGTH_MAX);
    loop {
        // Only an exclusive transaction has a lease. `Renewals` has to note the time before the request is
        // sent.
        let renewals = claim.lease().map(|lease| Renewals::new(lease, length));
        match transport.call(call::Kind::Turn(request.clone())).await {
            Ok(reply::Kind::Turn(TurnResponse { id: Some(id), is_lock, .. })) => {
                release.id = Some(id);
                if let Some(mut renewals) = renewals {
                    renewals.confirm();
                    let task = runtime.spawn(renew(transport.clone(), id, renewals, deadline));
                    release.renewing = Some(task.abort_handle());
                }
                return Ok(Some((Turn { id, guard: Box::new(release) }, is_lock)));
            }
            // The ticket is still in the leader's queue.
            Ok(reply::Kind::Turn(TurnResponse { is_waiting: true, .. })) => {}
            Err(failure) if failure.kind() != FailureKind::InvalidInput => return Err(failure.into()),
            // The leader has changed or is busy, or the ranges fit into no call.
            Ok(_) | Err(_) => break,
        }
    }
    // A random pause keeps the conflicting transactions from running at the same time again. Without
    // randomness or a runtime there is no pause, and they only conflict more often.
    let pause = PAUSE_STEP * (getrandom::u32().unwrap_or(0) % PAUSE_STEP_COUNT);
    wait_until(runtime, Instant::now() + pause).await;
    Ok(None)
}

/// Renews the exclusive turn `id`. Each renewal tells the leader whether the transaction has made a call
/// since the last renewal, and the reply says whether the turn still holds.
///
/// The task ends when the turn is lost, or when the renewals have failed for `deadline`, but at least for the
/// longest turn. The drop of `renewals` then marks the lock as lost for the transaction.
async fn renew(transport: impl Transport, id: u64, mut renewals: Renewals, deadline: Duration) {
    let failing_time_max = deadline.max(Claim::SERVED_LENGTH_MAX);
    let mut failing_since: Option<Instant> = None;
    while failing_since.is_none_or(|since| since.elapsed() < failing_time_max) {
        sleep(RENEWAL_PERIOD).await;
        let was_active = renewals.begin();
        let request = TurnRequest { renew: Some(id), is_idle: !was_active, ..TurnRequest::default() };
        match timeout(Claim::SERVED_LENGTH_MAX, transport.call(call::Kind::Turn(request))).await {
            Ok(Ok(reply::Kind::Turn(TurnResponse { is_held: Some(false), .. }))) => return,
            Ok(Ok(reply::Kind::Turn(TurnResponse { is_held: Some(true), .. }))) => {
                renewals.confirm();
                failing_since = None;
            }
            // The call has failed or timed out, or the node knows no leader.
            Ok(_) | Err(_) => {
                failing_since.get_or_insert_with(Instant::now);
            }
        }
    }
}

/// Releases a turn when it is dropped. The leader ignores the release of a turn that a commit has ended.
struct Release<T: Transport + Clone + 'static> {
    transport: T,
    runtime: Handle,
    /// The ticket of the request, or the id of the turn once it is granted.
    id: Option<u64>,
    /// The task that renews an exclusive turn.
    renewing: Option<AbortHandle>,
}

impl<T: Transport + Clone + 'static> Drop for Release<T> {
    fn drop(&mut self) {
        if let Some(renewing) = &self.renewing {
            renewing.abort();
        }
        let transport = self.transport.clone();
        let request = TurnRequest { release: self.id, ..TurnRequest::default() };
        // If the release fails, the turn runs out.
        self.runtime.spawn(async move { drop(transport.call(call::Kind::Turn(request)).await) });
    }
}

fn is_fence(condition: &Condition) -> bool {
    condition.expect == Some(Expect::UnmodifiedSince(FENCE))
}

/// Whether `condition` only selects the namespace of the conditions that follow it.
fn is_selection(condition: &Condition) -> bool {
    matches!(condition.expect, Some(Expect::Within(_)))
}

impl Write {
    /// Whether a condition is a [fence](FENCE).
    pub fn has_fence(&self) -> bool {
        self.conditions.iter().any(is_fence)
    }

    /// Removes all fences from the conditions. Returns the conditions that another write needs to be fenced
    /// alike: the selection of the first fence's namespace, if there is one, and that fence.
    ///
    /// The leader calls this to let a commit through, and ignores the result. A staged write moves the result
    /// to its last message.
    ///
    /// ```text
    /// before     within "a", x is absent, fence, within "b", fence
    /// after      within "a", x is absent, within "b"
    /// returned   within "a", fence
    /// ```
    pub fn take_fences(&mut self) -> Vec<Condition> {
        let Some(first_index) = self.conditions.iter().position(is_fence) else { return Vec::new() };
        let first_fence = &self.conditions[first_index];
        let selection = self.conditions[..first_index].iter().rfind(|condition| is_selection(condition));
        let taken = selection.into_iter().chain([first_fence]).cloned().collect();
        self.conditions.retain(|condition| !is_fence(condition));
        // Selections are useless without a condition that follows them.
        if self.conditions.iter().all(is_selection) {
            self.conditions.clear();
        }
        taken
    }
}
