//! Asks the leader for a turn, renews and releases it, and finds the fences of its write.
//!
//! A request for a turn has a random ticket. The client repeats it until the turn begins, and keeps its
//! position. With an older leader it gets a shorter turn and no lock, or it pauses for a random time.
//!
//! The request fails at the client's deadline. The transactions in the handle's queue then fail too, each
//! when it has waited for that long.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use pentad_keyspace::turns::{Claim, FENCE, Queue, Renewals};
use pentad_keyspace::{Error, ErrorKind, KeyRange, Result, Turn};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, unconstrained};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::CompleteCaller;
use crate::wire::complete::{
    Condition, Failure, FailureKind, TurnKeys, TurnRequest, TurnResponse, Write, call, condition::Expect,
    reply,
};

/// The pause without a turn is a random number of up to 255 of these steps.
const PAUSE_STEP: Duration = Duration::from_micros(80);
const RENEWAL_PERIOD: Duration = Duration::from_millis(500);

/// The transactions of one handle that wait for turns. Only the first on each key asks the leader. So a burst costs
/// the leader nothing, and other clients do not wait behind all of it.
#[derive(Debug, Default)]
pub struct OwnTurns {
    queue: Queue,
    /// Reports that the leader has not served a request in time.
    unserved: Notify,
}

impl OwnTurns {
    /// [`Keyspace::claim`](pentad_keyspace::Keyspace::claim). The timers and the release run on `runtime`.
    ///
    /// The leader has `deadline` to grant the turn. The time behind the handle's other transactions counts too, as
    /// soon as the leader fails one of them.
    pub async fn claim<C: CompleteCaller + Clone + 'static>(
        &self,
        caller: &C,
        runtime: &Handle,
        claim: &Claim,
        deadline: Duration,
    ) -> Result<Option<(Turn, bool)>> {
        self.claim_with(runtime, claim, deadline, Box::pin(ask(caller, runtime, claim, deadline))).await
    }

    /// As [`OwnTurns::claim`], with any way to `ask` for the turn. The future `ask` is polled when the transaction is
    /// the first on its keys.
    pub async fn claim_with(
        &self,
        runtime: &Handle,
        claim: &Claim,
        deadline: Duration,
        ask: impl Future<Output = Result<Option<(Turn, bool)>>>,
    ) -> Result<Option<(Turn, bool)>> {
        let time_out = |began: Instant| async move {
            wait_until(runtime, began + deadline).await;
            Err(no_turn_within(deadline))
        };
        let began = Instant::now();
        let unserved = self.unserved.notified();
        let give_up = async {
            unserved.await;
            time_out(began).await
        };
        let request = async {
            let first = self.queue.turn(&claim.clone().with_lease(None));
            if let Some(first) = &first {
                first.ready().await;
            }
            let answer = race(ask, time_out(Instant::now())).await;
            if answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
                self.unserved.notify_waiters();
            }
            answer
        };
        race(request, give_up).await
    }
}

/// The result that comes first.
async fn race<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let (result, _slower) = select(pin!(one), pin!(other)).await.factor_first();
    result
}

/// Sleeps in a task, because a timer panics if it is polled after its runtime has stopped.
async fn wait_until(runtime: &Handle, end: Instant) {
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

fn request_for(claim: &Claim) -> Result<TurnRequest> {
    let mut namespaces = claim.namespaces().map(|(name, spans)| TurnKeys {
        namespace: name.to_owned(),
        ranges: spans.iter().map(|span| KeyRange::of(span.clone()).into()).collect(),
    });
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

/// Repeats the request until the leader grants or refuses the turn.
async fn ask<C: CompleteCaller + Clone + 'static>(
    caller: &C,
    runtime: &Handle,
    claim: &Claim,
    deadline: Duration,
) -> Result<Option<(Turn, bool)>> {
    let request = request_for(claim)?;
    // The guard exists before the wait, so a caller that gives up leaves the queue.
    let mut release =
        Release { caller: caller.clone(), runtime: runtime.clone(), id: request.ticket, renewing: None };
    let length = claim.length().min(Claim::SERVED_LENGTH_MAX);
    loop {
        let renewals = claim.lease().map(|lease| Renewals::new(lease, length));
        match caller.call_complete(call::Kind::Turn(request.clone())).await {
            Ok(reply::Kind::Turn(TurnResponse { id: Some(id), is_lock, is_held, .. })) => {
                // An older leader knows no tickets.
                release.id = Some(id);
                if is_held == Some(true)
                    && let Some(mut renewals) = renewals
                {
                    renewals.confirm();
                    let task = runtime.spawn(renew(caller.clone(), id, renewals, deadline));
                    release.renewing = Some(task.abort_handle());
                }
                return Ok(Some((Turn { id, guard: Box::new(release) }, is_lock)));
            }
            Ok(reply::Kind::Turn(TurnResponse { is_waiting: true, .. })) => {}
            Err(failure)
                if !matches!(failure.kind(), FailureKind::Unsupported | FailureKind::InvalidInput) =>
            {
                return Err(failure.into());
            }
            // A node is too old, the leader has changed or is busy, or the ranges fit into no call.
            Ok(_) | Err(_) => break,
        }
    }
    // The pause separates the rivals. Without randomness or a runtime they only meet more often.
    let pause = PAUSE_STEP * (getrandom::u32().unwrap_or(0) % 256);
    wait_until(runtime, Instant::now() + pause).await;
    Ok(None)
}

/// Reports the calls of a holder to the leader, until the lock is lost or no leader has answered for `deadline`.
async fn renew(caller: impl CompleteCaller, id: u64, mut renewals: Renewals, deadline: Duration) {
    let mut first_failure = None::<Instant>;
    while first_failure.is_none_or(|at| at.elapsed() < deadline.max(Claim::SERVED_LENGTH_MAX)) {
        sleep(RENEWAL_PERIOD).await;
        let request = TurnRequest { renew: Some(id), is_idle: !renewals.begin(), ..TurnRequest::default() };
        match timeout(Claim::SERVED_LENGTH_MAX, caller.call_complete(call::Kind::Turn(request))).await {
            Ok(Ok(reply::Kind::Turn(TurnResponse { is_held: Some(false), .. }))) => return,
            Ok(Ok(reply::Kind::Turn(TurnResponse { is_held: Some(true), .. }))) => {
                renewals.confirm();
                first_failure = None;
            }
            Ok(_) | Err(_) => {
                first_failure.get_or_insert_with(Instant::now);
            }
        }
    }
}

/// Releases a turn when it is dropped. The leader ignores the release of a turn that a commit has ended.
struct Release<C: CompleteCaller + Clone + 'static> {
    caller: C,
    runtime: Handle,
    id: Option<u64>,
    renewing: Option<AbortHandle>,
}

impl<C: CompleteCaller + Clone + 'static> Drop for Release<C> {
    fn drop(&mut self) {
        if let Some(renewing) = &self.renewing {
            renewing.abort();
        }
        let caller = self.caller.clone();
        let request = TurnRequest { release: self.id, ..TurnRequest::default() };
        // If the release fails, the turn runs out.
        self.runtime.spawn(async move { drop(caller.call_complete(call::Kind::Turn(request)).await) });
    }
}

fn is_fence(condition: &Condition) -> bool {
    condition.expect == Some(Expect::UnmodifiedSince(FENCE))
}

fn is_selection(condition: &Condition) -> bool {
    matches!(condition.expect, Some(Expect::Within(_)))
}

impl Write {
    /// Whether a condition is a [fence](FENCE).
    pub fn has_fence(&self) -> bool {
        self.conditions.iter().any(is_fence)
    }

    /// Removes all fences. Returns the first, after the condition that selects its namespace.
    pub fn take_fences(&mut self) -> Vec<Condition> {
        let Some(first) = self.conditions.iter().position(is_fence) else { return Vec::new() };
        let selection = self.conditions[..first].iter().rfind(|condition| is_selection(condition));
        let taken = selection.into_iter().chain([&self.conditions[first]]).cloned().collect();
        self.conditions.retain(|condition| !is_fence(condition));
        if self.conditions.iter().all(is_selection) {
            self.conditions.clear();
        }
        taken
    }
}
