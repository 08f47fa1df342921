//! Executes writes: proposes them on the leader, or forwards them to it.
//!
//! Invariants: only the leader proposes a write, whichever node receives it. A node repeats a write only
//! under its request id. An error says whether the write may have been applied.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use pentad_client::wire::complete as wire;
use pentad_client::wire::complete::{call, command, command_result, operation, reply};
use pentad_server::error::timed_out;
use pentad_server::peers::{AGAIN, forward};
use pentad_server::writes::{RequestIds, Turns, check_write};
use prost::Message as _;
use tokio::time::Instant;

use super::turns::NodeTimers;
use crate::command::{convert_deadlines, fix_times, may_delete_many};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State};
use crate::state::NodeState;
use crate::{env, peers, random};

/// How long a write waits for disk space. It is refused before its call ends, so the client learns the cause.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(7);

pub(crate) struct Writes {
    pub(super) node: Arc<NodeState>,
    pub(super) turns: Turns<NodeTimers>,
    request_ids: RequestIds,
}

impl Writes {
    pub(crate) fn new(node: Arc<NodeState>) -> Result<Self> {
        Ok(Self {
            node,
            turns: Turns::new(Some(random::number()?)),
            request_ids: RequestIds::new(random::id()?.to_vec().into()),
        })
    }

    /// Executes a write, a prune or the request for a turn.
    pub(crate) async fn answer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.node.check_not_removed()?;
        match kind {
            call::Kind::Turn(request) => Box::pin(self.turn(request, env::now() + limit)).await,
            kind => self.command(Change::of(kind)?, env::now() + limit).await,
        }
    }

    /// The same for a call that another node has forwarded to this leader.
    pub(crate) async fn answer_as_leader(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        let deadline = env::now() + limit;
        if let call::Kind::Turn(request) = kind {
            return Box::pin(self.turn_as_leader(request, deadline)).await;
        }
        let (change, group) = (Change::of(kind)?, self.node.group()?);
        env::timeout_at(deadline, self.propose_in_order(&group, change, deadline))
            .await
            .map_err(|_| out_of_time())?
    }

    /// Has a command applied, by this node or by the leader.
    async fn command(&self, mut change: Change, deadline: Instant) -> Result<reply::Kind> {
        let group = self.node.group()?;
        let open = change.request.is_none().then(|| self.request_ids.begin());
        if let Some(open) = &open {
            change.request = Some(open.id.clone());
        }
        let mut is_unknown = false;
        loop {
            let attempt = env::timeout_at(deadline, self.attempt(&group, &change, deadline)).await;
            let error = match attempt {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error,
                Err(_) => return Err(out_of_time()),
            };
            is_unknown |= error.is_outcome_unknown();
            let error = self.node.check_not_removed().err().unwrap_or(error);
            let is_retryable =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::TimedOut);
            if !is_retryable || self.node.host.is_closing() {
                return Err(if is_unknown { error.with_unknown_outcome() } else { error });
            }
            if env::now() + AGAIN >= deadline {
                return Err(if is_unknown { out_of_time() } else { error });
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
        let client = &mut peers::client(self.node.channel(&leader.address)?);
        let left = deadline.saturating_duration_since(env::now());
        let me = &self.node.me;
        let note = |status: &tonic::Status| me.note_refused(status.message());
        Ok(forward((me.now().to_wire(), &leader), kind, left, |request| {
            client.forward(request).inspect_err(note)
        })
        .await?)
    }
}

fn out_of_time() -> Error {
    timed_out(!planted(Bug::TimeoutCalledRefusal)).into()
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

impl From<command::Kind> for Change {
    fn from(kind: command::Kind) -> Self {
        Self { kind, request: None, turn: None, can_wait: false }
    }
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
            call::Kind::PruneBatches(wire::PruneBatchesRequest { prune, request }) => {
                Ok(Self { request, ..command::Kind::PruneBatches(prune.unwrap_or_default()).into() })
            }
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
            command::Kind::Clock(_) | command::Kind::Commands(_) => wire::Write::default(),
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
        let store = group.view().store();
        convert_deadlines(write, &store);
        fix_times(write, time_ns);
        if level > 0 {
            kind = command::Kind::ExtendedWrite(std::mem::take(write));
        } else if may_delete_many(&store, write) {
            kind = command::Kind::LargeWrite(std::mem::take(write));
        }
    }
    let result =
        group.propose(wire::Command { time_ns, request, kind: Some(kind), known_level: None }).await?;
    match result {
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
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => false,
    }
}

fn bytes_of(kind: &command::Kind) -> usize {
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write) => write.encoded_len(),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => 0,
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
