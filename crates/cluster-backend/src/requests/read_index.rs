//! Asks the leader for a read index, once for all readers that wait at the same time.
//!
//! Invariant: the request for an index starts after its readers have arrived, so they see every write
//! acknowledged before.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::wire;
use tokio::sync::{mpsc, oneshot};

use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group};
use crate::state::NodeState;
use crate::{env, peers};

/// How long the leader may take to respond to a follower.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The maximum number of waiting readers; more are refused.
const READERS_MAX: usize = 100_000;

type Reader = oneshot::Sender<Result<u64>>;

/// The queues of waiting readers.
#[derive(Debug)]
pub(crate) struct ReadIndexes {
    confirmed: mpsc::Sender<Reader>,
    lease: mpsc::Sender<Reader>,
}

impl ReadIndexes {
    /// Starts the two tasks that ask the leader. They end when this value is dropped.
    pub(crate) fn start(node: &Arc<NodeState>) -> Self {
        let start = |certainty| {
            let (sender, receiver) = mpsc::channel(READERS_MAX);
            env::spawn(run(Arc::clone(node), certainty, receiver));
            sender
        };
        Self { confirmed: start(Certainty::Confirmed), lease: start(Certainty::Lease) }
    }

    /// The index that a replica must have applied before it serves the read.
    pub(crate) async fn ask(&self, certainty: Certainty) -> Result<u64> {
        let queue = match certainty {
            Certainty::Confirmed => &self.confirmed,
            Certainty::Lease => &self.lease,
        };
        let (reader, answer) = oneshot::channel();
        queue
            .try_send(reader)
            .map_err(|_| Error::new(ErrorKind::Overloaded, "too many reads wait for the leader"))?;
        answer.await.unwrap_or_else(|_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down")))
    }
}

async fn run(node: Arc<NodeState>, certainty: Certainty, mut readers: mpsc::Receiver<Reader>) {
    let mut waiting = Vec::new();
    while readers.recv_many(&mut waiting, READERS_MAX).await > 0 {
        let answer = ask(&node, certainty).await;
        for reader in waiting.drain(..) {
            // A reader that gave up has dropped its receiver.
            drop(reader.send(answer.clone()));
        }
    }
}

async fn ask(node: &NodeState, certainty: Certainty) -> Result<u64> {
    let group = node.group()?;
    // Each reader has its own deadline. This one only ends the round.
    let deadline = env::now() + node.timing.silent_max().max(ANSWER_MAX * 2);
    match group.while_leader_stays(deadline, pin!(ask_leader(node, &group, certainty))).await {
        // A read has no outcome that could be unknown.
        Some(Err(error)) if error.is_outcome_unknown() => Err(Error::new(error.kind(), error.to_string())),
        Some(answer) => answer,
        None => Err(Error::new(ErrorKind::Unavailable, "the leader has not confirmed the read in time")),
    }
}

async fn ask_leader(node: &NodeState, group: &Group, certainty: Certainty) -> Result<u64> {
    let state = group.state();
    if state.is_leader() {
        return group.read_index(certainty).await;
    }
    if planted(Bug::FollowerReadsAlone) {
        return Ok(state.committed.unwrap_or(0));
    }
    // A leader that has just failed still names itself.
    let Some(leader) = state.leader_hint().filter(|leader| leader.id != node.me.now().node_id) else {
        return Err(Error::new(ErrorKind::NotLeader, "no leader is known at the moment"));
    };
    let consistency = match certainty {
        Certainty::Confirmed => wire::Consistency::Linearizable,
        Certainty::Lease => wire::Consistency::Lease,
    };
    let request =
        wire::ReadIndexRequest { header: Some(node.me.header(leader.id)), consistency: consistency.into() };
    let mut client = peers::client(node.channel(&leader.address)?);
    let answer = env::timeout(ANSWER_MAX, client.read_index(request)).await;
    let unavailable = |why: String| {
        let text = format!("the leader, node {} at {}, does not answer: {why}", leader.id, leader.address);
        Error::new(ErrorKind::Unavailable, text)
    };
    let answer = answer.map_err(|_| unavailable("in time".into()))?;
    let answer = answer.map_err(|status| {
        node.me.note_refused(status.message());
        unavailable(status.message().to_owned())
    })?;
    let answer = answer.into_inner();
    match answer.failure {
        None => Ok(answer.index),
        Some(failure) => Err(failure.into()),
    }
}
