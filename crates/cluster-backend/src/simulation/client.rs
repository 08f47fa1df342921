//! The calls that workloads and scripts make to the simulated cluster: writes, reads and requests for turns.
//!
//! `ask` sends one call to one node. The other functions build on it, and mostly pick a random node, which
//! may be cut off or removed. All random draws come from the seed, and `chance` counts in thousandths.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::KeyRange;
use pentad_keyspace::turns::FENCE;
use pentad_protocol::wire::{self, Consistency, call, condition, operation, reply, stage::Step};

use super::cluster::{cluster, on_node};
use super::executor::{below, chance, count, pick};
use super::network::{latency_ns, owner};
use super::process::Process;
use super::timers::{pass, timeout};

/// The outcome of a write, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    ConditionFailed,
    /// The write has no effect, now or later.
    Refused,
    /// The write may have taken effect, or may still do so.
    Unknown,
}

/// A client that sends one write after the other.
pub(super) struct Client {
    /// The 16 bytes that name this client in its request ids.
    id: Bytes,
    last_number: u64,
}

impl Client {
    pub(super) fn new() -> Self {
        Self { id: below(u64::MAX).to_be_bytes().repeat(2).into(), last_number: 0 }
    }

    /// Often pauses, as between two calls. Returns whether the workload goes on, which it does until the
    /// faults end.
    pub(super) async fn goes_on(&self) -> bool {
        if chance(600) {
            pass(below(cluster().plan.client_pause_ns * 2)).await;
        }
        !cluster().is_calm.get()
    }

    /// Sends a write of a transaction that has no turn.
    pub(super) async fn write(
        &mut self,
        conditions: Vec<wire::Condition>,
        operations: Vec<wire::Operation>,
    ) -> Outcome {
        self.write_in_turn(None, conditions, operations).await
    }

    /// Sends a write, which ends the turn with the id `turn` if there is one. Each attempt goes to a random
    /// node.
    pub(super) async fn write_in_turn(
        &mut self,
        turn: Option<u64>,
        conditions: Vec<wire::Condition>,
        operations: Vec<wire::Operation>,
    ) -> Outcome {
        self.last_number += 1;
        let id = wire::RequestId {
            client: self.id.clone(),
            number: self.last_number,
            // This client never repeats an earlier write, so the cluster may forget those results.
            settled_below: self.last_number,
        };
        // Only a write with a request id is safe to repeat.
        let (request, attempts) = if chance(700) { (Some(id), 3) } else { (None, 1) };
        let write = Some(wire::Write { conditions, operations, ..Default::default() });
        let call = call::Kind::Write(wire::WriteRequest {
            write,
            request,
            turn,
            // These two flags say what the node does with a write that a turn holds back: whether the write
            // fails instead of overtaking the turn, and whether the node leaves the wait for an exclusive
            // turn to the client. The client varies them to reach all those paths.
            can_wait: chance(300),
            waits_for_locks: self.last_number.is_multiple_of(2),
        });

        // The write counts as refused until some attempt may have applied it.
        let mut outcome = Outcome::Refused;
        for _ in 0..attempts {
            let process = cluster().any();
            // A node that is down refuses the connection.
            if process.node().is_none() {
                pass(latency_ns()).await;
                continue;
            }
            let reply = ask(&process, call.clone()).await;
            // The client discards one reply in ten, as if the network had lost it, to provoke repetitions.
            let is_reply_lost = reply.is_some() && chance(100);
            if is_reply_lost {
                outcome = Outcome::Unknown;
                continue;
            }
            match reply {
                Some(reply::Kind::Write(result)) => {
                    count("answered writes");
                    return if result.applied { Outcome::Applied } else { Outcome::ConditionFailed };
                }
                // This attempt had no effect, which says nothing about earlier attempts.
                Some(reply::Kind::Failure(failure)) if !failure.outcome_unknown => {}
                _ => outcome = Outcome::Unknown,
            }
        }
        count(if outcome == Outcome::Unknown { "writes of unknown outcome" } else { "refused writes" });
        outcome
    }

    /// Uploads two pieces, each in a write of its own. `step` marks them as pieces of a value, parts of a
    /// write or steps of a pack.
    ///
    /// Returns the reference with which a later write uses the upload. Returns `None` if a step may have
    /// failed, which abandons the upload.
    pub(super) async fn upload(
        &mut self,
        pieces: [Bytes; 2],
        step: fn(Bytes) -> Step,
    ) -> Option<wire::Staged> {
        let upload = Bytes::from(below(u64::MAX).to_be_bytes().repeat(2));
        let mut offset = 0;
        for piece in pieces {
            let length = piece.len() as u64;
            let stage = wire::Stage { upload: upload.clone(), offset, step: Some(step(piece)) };
            let outcome = self.write(Vec::new(), vec![operation::Kind::Stage(stage).into()]).await;
            if outcome != Outcome::Applied {
                return None;
            }
            offset += length;
        }
        Some(wire::Staged { upload, length: offset, keep: chance(100), index: 0 })
    }
}

/// Sends one call to the node of `process`. Returns `None` if that node is down, ends, or does not reply in
/// time.
pub(super) async fn ask(process: &Rc<Process>, kind: call::Kind) -> Option<reply::Kind> {
    let timeout_ms = if cluster().is_calm.get() { 1_000 } else { pick(&[30, 300, 1_000]) };
    let call = wire::Call { number: 0, timeout_ms, kind: Some(kind) };
    pass(latency_ns()).await;
    let answering = on_node(process, async |node| owner(node).answer(call).await);
    // The client waits a little longer than the longest timeout of a call.
    let reply_if_alive = timeout(Duration::from_millis(1_200), answering).await.ok()?;
    reply_if_alive?.kind
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TurnKind {
    Plain,
    Lock,
}

/// The request for a turn on `keys`. Its random ticket keeps its place in the queue when it is repeated.
pub(super) fn turn_request(keys: &[Bytes], kind: TurnKind) -> call::Kind {
    let ranges = keys.iter().map(|key| KeyRange::only(key.clone()).into()).collect();
    call::Kind::Turn(wire::TurnRequest {
        ranges,
        lock: kind == TurnKind::Lock,
        ticket: Some(below(u64::MAX)),
        ..Default::default()
    })
}

/// Asks up to three times for a turn of one second. After `None` the ticket may stay in the queue.
pub(super) async fn take_turn(keys: &[Bytes], kind: TurnKind) -> Option<wire::TurnResponse> {
    ask_for_turn(turn_request(keys, kind)).await
}

/// Asks up to three times for an exclusive turn, whose holder may be idle for one second.
pub(super) async fn take_exclusive_turn(keys: &[Bytes]) -> Option<wire::TurnResponse> {
    let call::Kind::Turn(request) = turn_request(keys, TurnKind::Lock) else {
        unreachable!("it asks for a turn")
    };
    ask_for_turn(call::Kind::Turn(wire::TurnRequest { exclusive: true, ..request })).await
}

/// Renews an exclusive turn. Returns whether the turn still holds, or `None` if no leader has answered.
pub(super) async fn renew(turn: wire::TurnResponse) -> Option<bool> {
    let request = wire::TurnRequest { renew: turn.id, ..Default::default() };
    let reply::Kind::Turn(answer) = ask(&cluster().any(), call::Kind::Turn(request)).await? else {
        return None;
    };
    answer.is_held
}

/// Sends `request` to up to three random nodes, until a reply grants the turn.
async fn ask_for_turn(request: call::Kind) -> Option<wire::TurnResponse> {
    for _ in 0..3 {
        if let Some(reply::Kind::Turn(turn)) = ask(&cluster().any(), request.clone()).await
            && turn.id.is_some()
        {
            return Some(turn);
        }
    }
    None
}

/// Reads keys at one commit. Returns their values and the sequence of that commit, or `None` if the read
/// fails.
pub(super) async fn read(
    process: &Rc<Process>,
    keys: &[Bytes],
    consistency: Consistency,
) -> Option<(Vec<Option<Bytes>>, u64)> {
    let request =
        wire::GetMultiRequest { keys: keys.to_vec(), consistency: consistency.into(), at_sequence: None };
    let reply::Kind::GetMulti(response) = ask(process, call::Kind::GetMulti(request)).await? else {
        return None;
    };
    count(match consistency {
        Consistency::Lease => "lease reads",
        Consistency::Eventual => "eventual reads",
        _ => "linearizable reads",
    });
    let values = response.values.into_iter().map(|found| found.value).collect();
    Some((values, response.applied_sequence))
}

/// A linearizable read that is repeated until a node answers.
pub(super) async fn read_surely(keys: &[Bytes]) -> Vec<Option<Bytes>> {
    loop {
        let process = cluster().leader().unwrap_or_else(|| cluster().any());
        if let Some((values, _)) = read(&process, keys, Consistency::Linearizable).await {
            return values;
        }
    }
}

pub(super) fn put(key: Bytes, value: Bytes, expiry: Option<wire::Expiry>) -> wire::Operation {
    wire::Operation { kind: Some(operation::Kind::Put(wire::Put { key, value, expiry })) }
}

/// The condition that `key` has `value`. With `None`, the key must be absent.
pub(super) fn holds(key: Bytes, value: Option<Bytes>) -> wire::Condition {
    let absent = condition::Expect::Absent(wire::Nothing {});
    wire::Condition { key, expect: Some(value.map_or(absent, condition::Expect::Value)) }
}

/// A fence. The condition is always false, so the write succeeds only if the leader removes it.
pub(super) fn fence(key: Bytes) -> wire::Condition {
    wire::Condition { key, expect: Some(condition::Expect::UnmodifiedSince(FENCE)) }
}
