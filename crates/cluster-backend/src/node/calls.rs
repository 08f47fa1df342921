//! Executes the calls of clients: first establishes the consistency of the call, then produces the reply.
//!
//! Invariants: only the leader proposes a write, whichever node receives it. A write is repeated only under
//! its request id. An error tells whether the write may have been applied. No call exceeds its deadline.

use std::sync::Arc;
use std::time::Duration;

use pentad_client::Failure;
use pentad_client::wire::complete::{self as wire, call, command, command_result, operation, reply};
use pentad_engine::Store;
use prost::Message as _;
use tokio::time::Instant;

use super::shared::Shared;
use crate::command::{check_write, fix_times, may_delete_many};
use crate::error::{Error, ErrorKind, Result};
use crate::peers;
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group, State};
use crate::requests::NewestFirst;
use crate::seams;
use crate::telemetry::Timer;
use crate::{requests, server};

/// The maximum duration of a call, whatever its own timeout. It limits how long a call can hold resources.
pub(super) const CALL_MAX: Duration = Duration::from_secs(10);
/// The pause before the next attempt to reach a leader.
const AGAIN: Duration = Duration::from_millis(20);
/// How long a write waits for room on the disk. It is refused before its call ends, so the client learns the cause.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(7);

impl Shared {
    /// Executes a call of a client.
    pub(crate) async fn answer(self: &Arc<Self>, call: wire::Call) -> wire::Reply {
        let until = end_of(&call);
        let Some(kind) = call.kind else {
            return server::unknown_kind(call.number);
        };
        let timer = Timer::start(&kind);
        let answered = self.answer_kind(kind, until).await;
        let answer = answered.unwrap_or_else(|error| reply::Kind::Failure(error.into()));
        self.telemetry.calls.answered(timer, &answer);
        server::reply(call.number, answer)
    }

    async fn answer_kind(self: &Arc<Self>, kind: call::Kind, until: Instant) -> Result<reply::Kind> {
        self.check_belongs()?;
        match kind {
            call::Kind::Write(_) | call::Kind::PruneBatches(_) => {
                // Boxed, like every path that only some calls take: the future of each call is as large as
                // its largest path.
                Box::pin(self.command(Change::of(kind)?, until)).await
            }
            call::Kind::View(_) => {
                Err(Error::new(ErrorKind::Unsupported, "only the service Keys holds views"))
            }
            call::Kind::Turn(request) => Box::pin(self.turn(request, until)).await,
            read => self.read(read, until).await,
        }
    }

    /// Executes a read in the caller's task, if the read does not have to wait; otherwise returns the call
    /// with its remaining time. Uses no runtime, because the caller may have another one, or none.
    pub(crate) async fn answer_here(&self, mut call: wire::Call) -> Result<wire::Reply, wire::Call> {
        let begun = seams::now();
        let (timer, answer) = match &call.kind {
            Some(kind) if is_read(kind) && call.timeout_ms == 0 && !self.is_closing() => {
                (Timer::start(kind), self.read_here(kind).await)
            }
            _ => return Err(call),
        };
        if let Some(answer) = answer {
            self.telemetry.calls.answered(timer, &answer);
            return Ok(server::reply(call.number, answer));
        }
        let left = CALL_MAX.saturating_sub(seams::now() - begun).as_millis().max(1);
        call.timeout_ms = u32::try_from(left).unwrap_or(u32::MAX);
        Err(call)
    }

    async fn read_here(&self, kind: &call::Kind) -> Option<reply::Kind> {
        // Without this, a loop of reads that never wait would starve the other tasks of the thread.
        tokio::task::coop::consume_budget().await;
        let answer = requests::answer(&*self.store_at_once(kind.consistency()).await?, kind);
        (!matches!(answer, reply::Kind::Failure(_))).then_some(answer)
    }

    /// Executes a write that another node has forwarded to this leader.
    pub(crate) async fn answer_as_leader(self: &Arc<Self>, call: wire::Call) -> wire::Reply {
        let (number, until) = (call.number, end_of(&call));
        let Some(kind) = call.kind else { return server::unknown_kind(number) };
        if let call::Kind::Turn(request) = kind {
            let answered = Box::pin(self.turn_as_leader(request, until)).await;
            return server::reply(
                number,
                answered.unwrap_or_else(|error| reply::Kind::Failure(error.into())),
            );
        }
        let change = Change::of(kind);
        let answered = match (change, self.group()) {
            (Ok(change), Ok(group)) => {
                match seams::timeout_at(until, self.propose_in_order(&group, change, until)).await {
                    Ok(answered) => answered,
                    Err(_) => Err(out_of_time(true)),
                }
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        server::reply(number, answered.unwrap_or_else(|error| reply::Kind::Failure(error.into())))
    }

    /// Has a command applied, by this node or by the leader.
    async fn command(self: &Arc<Self>, mut change: Change, until: Instant) -> Result<reply::Kind> {
        let group = self.group()?;
        let is_alone = group.is_alone();
        let open = (change.request.is_none() && !is_alone).then(|| self.outgoing.begin());
        if let Some(open) = &open {
            change.request = Some(open.id.clone());
        }
        let can_repeat = change.request.is_some();
        let mut is_unknown = false;
        loop {
            let attempt = seams::timeout_at(until, self.attempt(&group, &change, until)).await;
            let error = match attempt {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error,
                Err(_) => return Err(out_of_time(true)),
            };
            is_unknown |= error.is_outcome_unknown();
            let error = self.check_belongs().err().unwrap_or(error);
            let passes =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::TimedOut);
            if !passes || (error.is_outcome_unknown() && !can_repeat) || self.is_closing() {
                return Err(if is_unknown { error.with_unknown_outcome() } else { error });
            }
            if seams::now() + AGAIN >= until {
                return Err(if is_unknown { out_of_time(true) } else { error });
            }
            seams::sleep(AGAIN).await;
        }
    }

    async fn attempt(&self, group: &Group, change: &Change, until: Instant) -> Result<reply::Kind> {
        if group.is_leader() {
            return self.propose_in_order(group, change.clone(), until).await;
        }
        let state = group.state();
        match state.leader_hint() {
            Some(leader) => Box::pin(self.forward(leader, change.clone().into_call(), until)).await,
            None => Err(no_leader(&state)),
        }
    }

    /// Forwards a call to the leader.
    pub(super) async fn forward(
        &self,
        leader: wire::LeaderHint,
        kind: call::Kind,
        until: Instant,
    ) -> Result<reply::Kind> {
        let mut client = peers::client(self.channel(&leader.address)?);
        let left = until.saturating_duration_since(seams::now());
        let call = wire::Call {
            number: 0,
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            kind: Some(kind),
        };
        let request = wire::ForwardRequest { header: Some(self.me.header(leader.id)), call: Some(call) };
        let answer = client.forward(request).await.map_err(|status| {
            self.me.hear_refusal(status.message());
            let text = format!(
                "node {} at {}, which leads, does not answer: {}",
                leader.id,
                leader.address,
                status.message()
            );
            let error = Error::new(ErrorKind::Unavailable, text);
            if Failure::of_change(status).outcome_unknown { error.with_unknown_outcome() } else { error }
        })?;
        match answer.into_inner().kind {
            Some(reply::Kind::Failure(failure)) if failure.is_of_older_node() => {
                Err(Failure::needs_upgrade(&format!("node {} at {}", leader.id, leader.address)).into())
            }
            Some(reply::Kind::Failure(failure)) => Err(failure.into()),
            Some(kind) => Ok(kind),
            None => Err(Error::new(ErrorKind::Unsupported, "the leader gave an answer of an unknown kind")
                .with_unknown_outcome()),
        }
    }

    async fn read(self: &Arc<Self>, kind: call::Kind, until: Instant) -> Result<reply::Kind> {
        let store = self.store_for(kind.consistency(), until).await?;
        match requests::answer(&store, &kind) {
            reply::Kind::Failure(failure) => Err(failure.into()),
            answer => Ok(answer),
        }
    }

    /// The store of this replica, once it satisfies `consistency`.
    pub(crate) async fn store_for(
        &self,
        consistency: wire::Consistency,
        until: Instant,
    ) -> Result<Arc<Store>> {
        let group = self.group()?;
        if let Some(certainty) = certainty_of(consistency) {
            self.catch_up(&group, certainty, until).await?;
        }
        Ok(group.view().store())
    }

    /// Starts a stream of entries by age.
    pub(crate) async fn newest_first(
        &self,
        request: wire::NewestFirstRequest,
    ) -> Result<NewestFirst, Failure> {
        self.check_belongs()?;
        let until = seams::now() + CALL_MAX;
        let store = self.store_for(request.consistency(), until).await?;
        // This reads the whole log first, so it runs on a blocking thread.
        let began = seams::spawn_blocking(move || NewestFirst::new(&store, &request)).await;
        began.unwrap_or_else(|_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down").into()))
    }

    /// Waits until this replica has applied everything that a read must see.
    pub(crate) async fn catch_up(&self, group: &Group, certainty: Certainty, until: Instant) -> Result<()> {
        let indexes = self
            .read_indexes
            .get()
            .ok_or_else(|| Error::new(ErrorKind::Unavailable, "the node is starting"))?;
        loop {
            let attempt = async {
                let index = indexes.ask(certainty).await?;
                group.view().applied(if planted(Bug::ReadBeforeApply) { 0 } else { index }).await
            };
            let error = match seams::timeout_at(until, attempt).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => return Err(out_of_time(false)),
            };
            self.check_belongs()?;
            let passes = matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable);
            if !passes || self.is_closing() || seams::now() + AGAIN >= until {
                return Err(error);
            }
            seams::sleep(AGAIN).await;
        }
    }
}

/// A change and its request id.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) kind: command::Kind,
    pub(super) request: Option<wire::RequestId>,
    /// The turn that the write ends.
    pub(super) turn: Option<u64>,
}

impl Change {
    /// Refuses unknown operations and oversized writes before they enter any log.
    fn of(kind: call::Kind) -> Result<Self> {
        match kind {
            call::Kind::Write(wire::WriteRequest { write, request, turn }) => {
                let write = write.unwrap_or_default();
                check_write(&write)?;
                Ok(Self { kind: command::Kind::Write(write), request, turn })
            }
            call::Kind::PruneBatches(wire::PruneBatchesRequest { prune, request }) => {
                Ok(Self { kind: command::Kind::PruneBatches(prune.unwrap_or_default()), request, turn: None })
            }
            _ => Err(Error::new(ErrorKind::Unsupported, "only writes are passed on to the leader")),
        }
    }

    fn into_call(self) -> call::Kind {
        let Self { kind, request, turn } = self;
        let write = match kind {
            command::Kind::PruneBatches(prune) => {
                return call::Kind::PruneBatches(wire::PruneBatchesRequest { prune: Some(prune), request });
            }
            command::Kind::Write(write)
            | command::Kind::LargeWrite(write)
            | command::Kind::ExtendedWrite(write) => write,
            command::Kind::Clock(_) => wire::Write::default(),
        };
        call::Kind::Write(wire::WriteRequest { write: Some(write), request, turn })
    }
}

/// Proposes a change on this node, after replacing all durations by times.
pub(super) async fn propose(group: &Group, change: Change) -> Result<reply::Kind> {
    let Change { mut kind, request, .. } = change;
    let level = if let command::Kind::Write(write) = &kind { write.level() } else { 0 };
    if level > 0 {
        Box::pin(group.require_level(level)).await?;
    }
    // A node that is not the leader refuses the change for that reason, so it needs no room.
    let _room = match group.is_leader() && takes_room(&kind) {
        true => Some(group.room().admit_within(bytes_of(&kind) as u64, ROOM_WAIT_MAX).await?),
        false => None,
    };
    let time_ns = group.time_now();
    if let command::Kind::Write(write) = &mut kind {
        if planted(Bug::FirstConditionOnly) {
            write.conditions.truncate(1);
        }
        fix_times(write, time_ns);
        if level > 0 {
            kind = command::Kind::ExtendedWrite(std::mem::take(write));
        } else if may_delete_many(&group.view().store(), write) {
            kind = command::Kind::LargeWrite(std::mem::take(write));
        }
    }
    let result =
        group.propose(wire::Command { time_ns, request, kind: Some(kind), known_level: None }).await?;
    match result.result {
        Some(command_result::Result::Write(write)) => Ok(reply::Kind::Write(write)),
        Some(command_result::Result::PruneBatches(pruned)) => Ok(reply::Kind::PruneBatches(pruned)),
        Some(command_result::Result::Clock(_)) => Ok(reply::Kind::Write(wire::WriteResult::default())),
        Some(command_result::Result::Failure(failure)) => Err(failure.into()),
        // The command was applied, with an unknown result.
        None => Err(Error::new(ErrorKind::Unsupported, "the command got no result").with_unknown_outcome()),
    }
}

/// Whether a change needs disk space beyond its log entry. Deletes, prunes and clock entries do not.
fn takes_room(kind: &command::Kind) -> bool {
    use operation::Kind;
    let gives = |operation: &wire::Operation| {
        matches!(
            operation.kind,
            Some(
                Kind::Delete(_)
                    | Kind::DeleteWithHashed(_)
                    | Kind::DeleteHashed(_)
                    | Kind::DeleteRange(_)
                    | Kind::DropNamespace(_)
                    | Kind::Within(_)
                    | Kind::Tail(_)
                    | Kind::Stage(wire::Stage { step: Some(wire::stage::Step::Discard(_)), .. })
            )
        )
    };
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write) => !write.operations.iter().all(gives),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) => false,
    }
}

fn bytes_of(kind: &command::Kind) -> usize {
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write) => write.encoded_len(),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) => 0,
    }
}

/// The deadline of a call that arrives now.
fn end_of(call: &wire::Call) -> Instant {
    let limit = match call.timeout_ms {
        0 => CALL_MAX,
        ms => Duration::from_millis(ms.into()).min(CALL_MAX),
    };
    seams::now() + limit
}

/// Whether the store alone answers a call.
fn is_read(kind: &call::Kind) -> bool {
    !kind.is_write() && !matches!(kind, call::Kind::View(_) | call::Kind::Turn(_))
}

/// The certainty that a read needs of the read index; `None` for an eventual read.
pub(super) fn certainty_of(consistency: wire::Consistency) -> Option<Certainty> {
    match consistency {
        wire::Consistency::Eventual => None,
        wire::Consistency::Lease => Some(Certainty::Lease),
        wire::Consistency::Linearizable | wire::Consistency::Unspecified => Some(Certainty::Confirmed),
    }
}

fn no_leader(state: &State) -> Error {
    match &state.stopped {
        Some(why) => {
            Error::new(ErrorKind::Stopped, format!("the node takes no part in its cluster any more: {why}"))
        }
        None => Error::new(
            ErrorKind::Unavailable,
            "the cluster has no leader: a majority of its nodes must be running and reach each other",
        ),
    }
}

fn out_of_time(is_write: bool) -> Error {
    let error = Error::new(ErrorKind::TimedOut, "the call was not answered in its time");
    if is_write && !planted(Bug::TimeoutCalledRefusal) { error.with_unknown_outcome() } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a client could make the node hold a call for 49 days.
    #[tokio::test]
    async fn f24_no_call_lasts_longer_than_the_node_lets_it() {
        for (timeout_ms, limit) in [(0, CALL_MAX), (150, Duration::from_millis(150)), (u32::MAX, CALL_MAX)] {
            let begun = seams::now();
            let end = end_of(&wire::Call { timeout_ms, ..Default::default() });
            assert!(end >= begun + limit && end <= seams::now() + limit, "{timeout_ms} ms");
        }
    }
}
