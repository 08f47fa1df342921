//! `ReadIndexes`: asks the leader for a read index, once for all readers that wait at the same time.
//!
//! The *read index* is the entry of the log that a replica must have applied before it serves a read. The
//! leader finds it with one of two *certainties*: a majority confirms its leadership, or it relies on its
//! lease. Each certainty has a queue of readers, and a task that works in rounds:
//!
//! 1. The task takes all waiting readers from its queue.
//! 2. It asks once: the local group if this node leads, and otherwise the leader over the network.
//! 3. It gives the answer to all these readers. Readers that have arrived meanwhile wait for the next round.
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

/// A waiting reader: the channel on which it gets its read index.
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
            env::spawn(serve_readers(Arc::clone(node), certainty, receiver));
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

/// The task of one queue. Each turn of the loop is one round.
async fn serve_readers(node: Arc<NodeState>, certainty: Certainty, mut readers: mpsc::Receiver<Reader>) {
    let mut waiting = Vec::new();
    while readers.recv_many(&mut waiting, READERS_MAX).await > 0 {
        let answer = ask_for_round(&node, certainty).await;
        for reader in waiting.drain(..) {
            // A reader that gave up has dropped its receiver.
            drop(reader.send(answer.clone()));
        }
    }
}

/// Gets the read index for one round. Gives up if the leader changes or takes too long.
async fn ask_for_round(node: &NodeState, certainty: Certainty) -> Result<u64> {
    let group = node.group()?;
    // Each reader has a deadline of its own. This deadline only ends the round, so that the next round can
    // begin.
    let deadline = env::now() + node.timing.silent_max().max(ANSWER_MAX * 2);
    match group.while_leader_stays(deadline, pin!(ask_leader(node, &group, certainty))).await {
        // A change of the leader marks the outcome as unknown. A read changes nothing, so the mark is
        // removed.
        Some(Err(error)) if error.is_outcome_unknown() => Err(Error::new(error.kind(), error.to_string())),
        Some(answer) => answer,
        None => Err(Error::new(ErrorKind::Unavailable, "the leader has not confirmed the read in time")),
    }
}

/// Gets the read index from the leader, which may be this node.
async fn ask_leader(node: &NodeState, group: &Group, certainty: Certainty) -> Result<u64> {
    let state = group.state();
    if state.is_leader() {
        return group.read_index(certainty).await;
    }
    if planted(Bug::FollowerReadsAlone) {
        return Ok(state.committed.unwrap_or(0));
    }
    // This node does not lead, but it may still name itself as the leader if it has just failed.
    let Some(leader) = state.leader_hint().filter(|leader| leader.id != node.me.now().node_id) else {
        return Err(Error::new(ErrorKind::NotLeader, "no leader is known at the moment"));
    };
    ask_remote_leader(node, &leader, certainty).await
}

/// Gets the read index from a leader on another node.
async fn ask_remote_leader(node: &NodeState, leader: &wire::LeaderHint, certainty: Certainty) -> Result<u64> {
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
    let answer = match answer {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => {
            // The refusal may say that this node was removed from the cluster.
            node.me.note_refused(status.message());
            return Err(unavailable(status.message().to_owned()));
        }
        Err(_) => return Err(unavailable("in time".into())),
    };
    match answer.failure {
        None => Ok(answer.index),
        Some(failure) => Err(failure.into()),
    }
}
