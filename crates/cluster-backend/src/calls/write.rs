//! Executes writes: proposes them on the leader, or forwards them to it.
//!
//! Invariants: only the leader proposes a write, whichever node receives it. A node repeats a write only
//! under its request id. An error says whether the write may have been applied.

use std::sync::Arc;
use std::time::Duration;

use pentad_client::Failure;
use pentad_client::wire::complete as wire;
use pentad_client::wire::complete::{call, command, command_result, operation, reply};
use prost::Message as _;
use tokio::time::Instant;

use super::dispatch::{AGAIN, out_of_time};
use crate::command::{check_write, fix_times, may_delete_many};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State};
use crate::state::Shared;
use crate::{env, peers};

/// How long a write waits for disk space. It is refused before its call ends, so the client learns the cause.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(7);

impl Shared {
    /// Has a command applied, by this node or by the leader.
    pub(crate) async fn command(
        self: &Arc<Self>,
        mut change: Change,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let group = self.group()?;
        let is_alone = group.is_alone();
        let open = (change.request.is_none() && !is_alone).then(|| self.request_ids.begin());
        if let Some(open) = &open {
            change.request = Some(open.id.clone());
        }
        let can_repeat = change.request.is_some();
        let mut is_unknown = false;
        loop {
            let attempt = env::timeout_at(deadline, self.attempt(&group, &change, deadline)).await;
            let error = match attempt {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error,
                Err(_) => return Err(out_of_time(true)),
            };
            is_unknown |= error.is_outcome_unknown();
            let error = self.check_not_removed().err().unwrap_or(error);
            let is_retryable =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::TimedOut);
            if !is_retryable || (error.is_outcome_unknown() && !can_repeat) || self.is_closing() {
                return Err(if is_unknown { error.with_unknown_outcome() } else { error });
            }
            if env::now() + AGAIN >= deadline {
                return Err(if is_unknown { out_of_time(true) } else { error });
            }
            env::sleep(AGAIN).await;
        }
    }

    async fn attempt(&self, group: &Group, change: &Change, deadline: Instant) -> Result<reply::Kind> {
        if group.is_leader() {
            return self.propose_in_order(group, change.clone(), deadline).await;
        }
        let state = group.state();
        match state.leader_hint() {
            Some(leader) => Box::pin(self.forward(leader, change.clone().into_call(), deadline)).await,
            None => Err(no_leader(&state)),
        }
    }

    /// Forwards a call to the leader.
    pub(crate) async fn forward(
        &self,
        leader: wire::LeaderHint,
        kind: call::Kind,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let mut client = peers::client(self.channel(&leader.address)?);
        let left = deadline.saturating_duration_since(env::now());
        let call = wire::Call {
            number: 0,
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            kind: Some(kind),
        };
        let request = wire::ForwardRequest { header: Some(self.me.header(leader.id)), call: Some(call) };
        let answer = client.forward(request).await.map_err(|status| {
            self.me.note_refused(status.message());
            let text = format!(
                "the leader, node {} at {}, does not answer: {}",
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
}

/// A change and its request id.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) kind: command::Kind,
    pub(crate) request: Option<wire::RequestId>,
    /// The turn that the write ends.
    pub(crate) turn: Option<u64>,
    /// Whether the caller repeats a write that a turn has held back.
    pub(crate) can_wait: bool,
}

impl Change {
    /// Refuses unknown operations and oversized writes before they enter any log.
    pub(crate) fn of(kind: call::Kind) -> Result<Self> {
        match kind {
            call::Kind::Write(wire::WriteRequest { write, request, turn, can_wait }) => {
                let write = write.unwrap_or_default();
                check_write(&write)?;
                Ok(Self { kind: command::Kind::Write(write), request, turn, can_wait })
            }
            call::Kind::PruneBatches(wire::PruneBatchesRequest { prune, request }) => Ok(Self {
                kind: command::Kind::PruneBatches(prune.unwrap_or_default()),
                request,
                turn: None,
                can_wait: false,
            }),
            _ => Err(Error::new(ErrorKind::Unsupported, "only writes are forwarded to the leader")),
        }
    }

    fn into_call(self) -> call::Kind {
        let Self { kind, request, turn, can_wait } = self;
        let write = match kind {
            command::Kind::PruneBatches(prune) => {
                return call::Kind::PruneBatches(wire::PruneBatchesRequest { prune: Some(prune), request });
            }
            command::Kind::Write(write)
            | command::Kind::LargeWrite(write)
            | command::Kind::ExtendedWrite(write) => write,
            command::Kind::Clock(_) => wire::Write::default(),
        };
        call::Kind::Write(wire::WriteRequest { write: Some(write), request, turn, can_wait })
    }
}

/// Proposes a change on this node, after replacing all durations by times.
pub(crate) async fn propose(group: &Group, change: Change) -> Result<reply::Kind> {
    let Change { mut kind, request, .. } = change;
    let level = if let command::Kind::Write(write) = &kind { write.level() } else { 0 };
    if level > 0 {
        Box::pin(group.require_level(level)).await?;
    }
    // A node that is not the leader refuses the change for that reason, so it needs no space.
    let _admission = match group.is_leader() && needs_space(&kind) {
        true => Some(group.space().admit_or_wait(bytes_of(&kind) as u64, SPACE_WAIT_MAX).await?),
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
fn needs_space(kind: &command::Kind) -> bool {
    use operation::Kind;
    let frees_space = |operation: &wire::Operation| {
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
        | command::Kind::ExtendedWrite(write) => !write.operations.iter().all(frees_space),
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

fn no_leader(state: &State) -> Error {
    match &state.stopped {
        Some(why) => {
            Error::new(ErrorKind::Stopped, format!("the node no longer takes part in its cluster: {why}"))
        }
        None => Error::new(
            ErrorKind::Unavailable,
            "the cluster has no leader: a majority of its nodes must be running and reach each other",
        ),
    }
}
