//! A client of the simulated cluster. It asks any node, including those that are cut off or removed.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::KeyRange;
use pentad_keyspace::turns::FENCE;
use pentad_protocol::wire::complete::{
    self as wire, Consistency, call, condition, operation, reply, stage::Step,
};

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
    Unknown,
}

pub(super) struct Client {
    id: Bytes,
    number: u64,
}

impl Client {
    pub(super) fn new() -> Self {
        Self { id: below(u64::MAX).to_be_bytes().repeat(2).into(), number: 0 }
    }

    /// Pauses between two calls. Returns whether the phase with faults still lasts.
    pub(super) async fn goes_on(&self) -> bool {
        if chance(600) {
            pass(below(cluster().plan.client_pause_ns * 2)).await;
        }
        !cluster().is_calm.get()
    }

    /// Sends a write once without a request id, or up to three times with one.
    pub(super) async fn write(
        &mut self,
        conditions: Vec<wire::Condition>,
        operations: Vec<wire::Operation>,
    ) -> Outcome {
        self.write_in(None, conditions, operations).await
    }

    /// Sends a write that may end a `turn`: once without a request id, or up to three times with one.
    pub(super) async fn write_in(
        &mut self,
        turn: Option<u64>,
        conditions: Vec<wire::Condition>,
        operations: Vec<wire::Operation>,
    ) -> Outcome {
        self.number += 1;
        let id = wire::RequestId { client: self.id.clone(), number: self.number, settled_below: self.number };
        let (request, attempts) = if chance(700) { (Some(id), 3) } else { (None, 1) };
        let write = Some(wire::Write { conditions, operations, ..Default::default() });
        let call = call::Kind::Write(wire::WriteRequest {
            write,
            request,
            turn,
            can_wait: chance(300),
            waits_for_locks: self.number.is_multiple_of(2),
        });
        let mut outcome = Outcome::Refused;
        for _ in 0..attempts {
            let process = cluster().any();
            if process.node().is_none() {
                pass(latency_ns()).await;
                continue;
            }
            // Some replies get lost.
            let reply = ask(&process, call.clone()).await;
            let is_lost = reply.is_some() && chance(100);
            match reply {
                _ if is_lost => outcome = Outcome::Unknown,
                Some(reply::Kind::Write(result)) => {
                    count("answered writes");
                    return if result.applied { Outcome::Applied } else { Outcome::ConditionFailed };
                }
                Some(reply::Kind::Failure(failure)) if !failure.outcome_unknown => {}
                _ => outcome = Outcome::Unknown,
            }
        }
        count(if outcome == Outcome::Unknown { "writes of unknown outcome" } else { "refused writes" });
        outcome
    }

    /// Uploads `pieces`, each as a `step`. `None` if a step may have failed, which abandons the upload.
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
        Some(wire::Staged { upload, length: offset, keep: chance(100) })
    }
}

/// Makes one call. `None` without a reply.
pub(super) async fn ask(process: &Rc<Process>, kind: call::Kind) -> Option<reply::Kind> {
    let timeout_ms = if cluster().is_calm.get() { 1_000 } else { pick(&[30, 300, 1_000]) };
    let call = wire::Call { number: 0, timeout_ms, kind: Some(kind) };
    pass(latency_ns()).await;
    let answer = on_node(process, async |node| owner(node).answer(call).await);
    timeout(Duration::from_millis(1_200), answer).await.ok()??.kind
}

pub(super) fn turn_request(keys: &[Bytes], lock: bool) -> call::Kind {
    let ranges = keys.iter().map(|key| KeyRange::only(key.clone()).into()).collect();
    call::Kind::Turn(wire::TurnRequest { ranges, lock, ticket: Some(below(u64::MAX)), ..Default::default() })
}

/// Asks up to three times for a turn of one second. After `None` the ticket may stay in the queue.
pub(super) async fn take_turn(keys: &[Bytes], lock: bool) -> Option<wire::TurnResponse> {
    ask_for_turn(turn_request(keys, lock)).await
}

/// Asks up to three times for an exclusive turn, whose holder may be idle for one second.
pub(super) async fn take_exclusive_turn(keys: &[Bytes]) -> Option<wire::TurnResponse> {
    let call::Kind::Turn(request) = turn_request(keys, true) else { unreachable!("it asks for a turn") };
    ask_for_turn(call::Kind::Turn(wire::TurnRequest { exclusive: true, ..request })).await
}

/// Whether the exclusive turn still holds; `None` without an answer of a leader.
pub(super) async fn renew(turn: wire::TurnResponse) -> Option<bool> {
    let request = wire::TurnRequest { renew: turn.id, ..Default::default() };
    let reply::Kind::Turn(answer) = ask(&cluster().any(), call::Kind::Turn(request)).await? else {
        return None;
    };
    answer.is_held
}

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

/// Reads keys at one commit. Returns their values and the sequence of the commit.
pub(super) async fn read(
    process: &Rc<Process>,
    keys: &[Bytes],
    consistency: Consistency,
) -> Option<(Vec<Option<Bytes>>, u64)> {
    let request =
        wire::GetMultiRequest { keys: keys.to_vec(), consistency: consistency.into(), at_sequence: None };
    let reply::Kind::GetMulti(found) = ask(process, call::Kind::GetMulti(request)).await? else {
        return None;
    };
    count(match consistency {
        Consistency::Lease => "lease reads",
        Consistency::Eventual => "eventual reads",
        _ => "linearizable reads",
    });
    Some((found.values.into_iter().map(|found| found.value).collect(), found.applied_sequence))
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

/// The condition that a key has this value, or none.
pub(super) fn holds(key: Bytes, value: Option<Bytes>) -> wire::Condition {
    let absent = condition::Expect::Absent(wire::Nothing {});
    wire::Condition { key, expect: Some(value.map_or(absent, condition::Expect::Value)) }
}

/// The condition that holds only under an intact lock.
pub(super) fn fence(key: Bytes) -> wire::Condition {
    wire::Condition { key, expect: Some(condition::Expect::UnmodifiedSince(FENCE)) }
}
