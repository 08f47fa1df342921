//! The receiving side of Raft's network: the methods of `Group` that the gRPC service `Peer` calls.
//!
//! Each handler checks the header of the message (`check`), converts the message to openraft's type, passes
//! it to openraft, and converts the answer back.
//!
//! | handler | request of the other node |
//! | --- | --- |
//! | `append` | a stream of entries and heartbeats from the leader |
//! | `vote`, `pre_vote` | a candidate asks for support |
//! | `take_over` | the leader hands over its leadership |
//! | `snapshot_state`, `snapshot_in` | the leader asks how much of a snapshot is here, and sends the rest |
//!
//! The handlers add rules that openraft lacks. A node refuses a vote that could break a lease or lose entries
//! (`vote_request`), and it stops if the leader's log contradicts its store (`check_history`). A *pre-vote*
//! asks whether a node would vote, and changes no term.
//!
//! Invariant: a message is processed only if its header matches: the cluster, the group, the receiver, and
//! the identity of the sender if this node knows it as a member. All others are refused and logged. In a
//! stream, only the first message has a header.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use futures_util::Stream;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use pentad_protocol::wire::snapshot_chunk::Part;
use pentad_protocol::wire::{self, append_response};

use super::snapshot_receiver::Incoming;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::removed;
use crate::planted::{Bug, planted};
use crate::raft::convert::{Malformed, Wire};
use crate::raft::group::handle::{Group, VERSION, in_task_set, stopped};
use crate::raft::lost_entries::{contradict, shows_loss};
use crate::raft::types::{Entry, LeaderId, LogId, NodeId, Snapshot, Types, Vote};

/// A stream of messages from another node.
pub(crate) type Inbound<T> = Pin<Box<dyn Stream<Item = Result<T>> + Send>>;

/// The facts that a node takes from the first message of a stream of appends.
#[derive(Clone, Copy)]
struct StreamOpening {
    leader: LeaderId,
    /// The last entry that this node has acknowledged to the leader.
    acknowledged: Option<LogId>,
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Self {
        Self::new(ErrorKind::InvalidInput, error.to_string())
    }
}

impl Group {
    /// Checks whether the sender of this header may talk to this node.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] with the field that does not match.
    pub(crate) fn check(&self, header: Option<&wire::PeerHeader>) -> Result<()> {
        self.check_header(header).map_err(|why| {
            if self.warnings.should_log(&format!("refused {}", sender(header)), &why) {
                tracing::warn!(%why, "a message of another node was refused");
            }
            Error::new(ErrorKind::Mismatch, why)
        })
    }

    /// Records a claim if `node` is a member and uses another address than expected. A background task checks
    /// later whether the member has moved.
    pub(crate) fn note_address(&self, node: &wire::NodeIdentity) {
        let Some(membership) = self.membership() else { return };
        if node.cluster_id != self.me.now().cluster_id {
            return;
        }
        let Some(member) = membership.get_node(&NodeId(node.node_id)) else { return };
        if self.addresses.now(node.node_id, &member.address) != node.address {
            self.addresses.claim(node.node_id, &node.address);
        }
    }

    /// Fails with the reason if a header does not match this node or its membership, or if its sender is
    /// too old.
    fn check_header(&self, header: Option<&wire::PeerHeader>) -> Result<(), String> {
        let header = header.ok_or("the message names no sender")?;
        let from = header.from.as_ref().ok_or("the message names no sender")?;
        let me = self.me.now();
        if from.cluster_id != me.cluster_id {
            return Err(format!("node {} at {} belongs to another cluster", from.node_id, from.address));
        }
        if from.group_id != 0 {
            return Err(format!("there is no group {} on this node", from.group_id));
        }
        if header.to_node_id != me.node_id {
            return Err(format!(
                "the message is for node {}, and this is node {}",
                header.to_node_id, me.node_id
            ));
        }
        if from.node_id == me.node_id {
            return Err(format!(
                "the node at {} claims to be this node: is its directory a copy?",
                from.address
            ));
        }
        self.check_sender_is_member(from)?;
        match self.versions.check(from.node_id, &from.address) {
            Some(version) => Err(format!("node {} at {} {version}", from.node_id, from.address)),
            None => Ok(()),
        }
    }

    /// Fails with the reason if the sender was removed, or if its store or address differs from that of the
    /// member whose id it uses. A sender that this node has never heard of passes. Another address is also
    /// recorded as a claim, as in `note_address`, so a member that has really moved passes later.
    fn check_sender_is_member(&self, from: &wire::NodeIdentity) -> Result<(), String> {
        let Some(membership) = self.membership() else {
            return Ok(());
        };
        let id = NodeId(from.node_id);
        // A sender that the newest membership lacks still counts until its removal is applied. The next
        // leader may drop an uncommitted removal, and the sender itself may be that leader.
        let applied_member = || self.replica.membership().membership().get_node(&id).cloned();
        let Some(member) = membership.get_node(&id).cloned().or_else(applied_member) else {
            // An unknown sender may have been added while this node was away.
            return if self.replica.has_removed(from.node_id) { Err(removed(from)) } else { Ok(()) };
        };
        if planted(Bug::UncommittedRemovalReported) && membership.get_node(&id).is_none() {
            return Err(removed(from));
        }
        if planted(Bug::LeavingMemberRefused) && membership.get_node(&id).is_none() {
            return Err(format!("node {id} is leaving"));
        }
        if member.store_id != from.store_id || member.incarnation != from.incarnation {
            return Err(format!(
                "the node at {} is not the store that was added as node {}; remove node {0} from the cluster first",
                from.address, from.node_id
            ));
        }
        if self.addresses.now(from.node_id, &member.address) != from.address {
            self.addresses.claim(from.node_id, &from.address);
            return Err(format!(
                "node {} is at {}, and another one at {} claims to be the same node: is its directory a copy?",
                from.node_id, member.address, from.address
            ));
        }
        Ok(())
    }

    /// Handles a stream of appends. The responses have the same order.
    pub(crate) fn append(&self, messages: Inbound<wire::AppendRequest>) -> Inbound<wire::AppendResponse> {
        // The side that reads requests passes two things to the side that writes responses: the error that
        // has ended the requests, and the facts from the first message.
        let (failure_sender, failure) = tokio::sync::watch::channel(None::<Error>);
        let opening = Arc::new(OnceLock::new());
        let opening_for_answers = Arc::clone(&opening);

        // Check and convert each message. The first error ends the stream of requests.
        let group = self.clone();
        let checked = messages.map(move |message| group.accept_append(message?, &opening));
        let requests = checked.scan((), move |(), request| {
            futures_util::future::ready(match request {
                Ok(request) => Some(request),
                Err(error) => {
                    failure_sender.send_replace(Some(error));
                    None
                }
            })
        });
        let requests = self.hold_until_responsive(requests);

        // Pass the requests to openraft, and convert its results.
        let group = self.clone();
        let mut version = VERSION.to_owned();
        let results = in_task_set(self.tasks.as_ref(), || self.raft.stream_append(Box::pin(requests)));
        let answers = results.map(move |result| match result {
            Ok(result) => group.answer_append(result, opening_for_answers.get(), &mut version),
            Err(error) => Ok(append_failure(Error::new(ErrorKind::Stopped, error.to_string()))),
        });

        // If an error has ended the requests, report it after the responses to the earlier requests.
        let final_failure = futures_util::stream::once(async move { failure.borrow().clone() })
            .filter_map(|error| futures_util::future::ready(error.map(|error| Ok(append_failure(error)))));
        Box::pin(answers.chain(final_failure))
    }

    /// Checks one message of a stream of appends, and converts it for openraft. The first message sets
    /// `opening`.
    fn accept_append(
        &self,
        message: wire::AppendRequest,
        opening: &OnceLock<StreamOpening>,
    ) -> Result<AppendEntriesRequest<Types>> {
        if let Some(opening) = opening.get() {
            // The stream may have begun before this node knew the version of the leader.
            let leader = opening.leader.node_id;
            if let Some(version) = self.versions.old_version(leader.0) {
                return Err(Error::new(ErrorKind::Mismatch, format!("node {leader} {version}")));
            }
        } else {
            self.check(message.header.as_ref())?;
            let leader = Vote::required(message.vote, "an append has no vote")?.leader_id;
            let acknowledged = LogId::optional(message.acknowledged)?;
            opening.get_or_init(|| StreamOpening { leader, acknowledged });
            self.note_leader(leader);
            self.log.add_former_clusters(&message.former_cluster_ids).map_err(log_write_error)?;
        }
        self.time.observe_leader(message.time_ns);
        let request = append_request(message)?;
        self.check_history(&request)?;
        self.lost_entries.note_commit(request.leader_commit);
        Ok(request)
    }

    /// Holds the first request with entries back until openraft has answered a probe.
    ///
    /// openraft queues requests without a limit while it waits for the disk, and the leader meanwhile opens
    /// stream after stream. Entries that wait here instead are freed when their stream ends.
    fn hold_until_responsive<S: Stream<Item = AppendEntriesRequest<Types>>>(
        &self,
        requests: S,
    ) -> impl Stream<Item = AppendEntriesRequest<Types>> + use<S> {
        let mut group_to_probe = Some(self.clone());
        requests.then(move |request| {
            let group = if request.entries.is_empty() { None } else { group_to_probe.take() };
            async move {
                if let Some(group) = group {
                    // This call serves only as a round trip to openraft. If the group has stopped, the answer
                    // to the request reports that.
                    drop(group.is_used().await);
                }
                request
            }
        })
    }

    /// The response to one append. Records a loss of acknowledged entries if `result` shows one. Empties
    /// `version`, which only the first response of a stream carries.
    fn answer_append(
        &self,
        result: AppendResult<Types>,
        opening: Option<&StreamOpening>,
        version: &mut String,
    ) -> Result<wire::AppendResponse> {
        if let Err(AppendError::Conflict { log_id: at, .. }) = &result
            && let Some(&StreamOpening { leader, acknowledged: Some(acknowledged) }) = opening
            && shows_loss(at.index, Some(acknowledged))
        {
            self.lost_entries.note_loss(leader, acknowledged).map_err(log_write_error)?;
        }
        Ok(wire::AppendResponse {
            is_full: self.space().is_full(),
            applied_index: Some(self.replica.progress().applied.map_or(0, |id| id.index)),
            version: std::mem::take(version),
            level: crate::raft::LEVEL,
            sync_ms: self.log.writes().sync_ms(),
            ..append_answer(result)
        })
    }

    /// Ends the group if the leader's log contradicts the entries that this node has applied.
    ///
    /// This happens when a member was restored from an older image of its disk, and voted before anybody
    /// could notice. openraft would take the two logs for equal.
    fn check_history(&self, request: &AppendEntriesRequest<Types>) -> Result<()> {
        let Some(applied) = self.replica.progress().applied else { return Ok(()) };
        let entry_ids = request.entries.iter().map(|entry| entry.log_id);
        let mut ids_of_leader = entry_ids.chain(request.prev_log_id).chain(request.leader_commit);
        if ids_of_leader.any(|id| contradict(id, applied)) {
            let own_vote = self.log.last_vote().map_err(|error| Error::io("read the Raft log", &error))?;
            // A deposed leader may have other entries. That is harmless, because openraft refuses its
            // appends.
            let is_deposed = own_vote.is_some_and(|own| own.leader_id > request.vote.leader_id);
            if !is_deposed {
                self.contradiction.get_or_init(|| {
                    format!(
                        "it has applied entries that its leader, node {}, does not have. Was a member started from an older \
                         image of its disk? This directory may hold acknowledged writes that the cluster has lost: save them \
                         with `pentad export`, then remove the node from the cluster and add an empty directory",
                        request.vote.leader_id.node_id
                    )
                });
            }
        }
        match self.contradiction.get() {
            Some(why) => Err(stopped(why)),
            None => Ok(()),
        }
    }

    /// Handles a vote request. The vote is durable when this returns.
    pub(crate) fn vote(&self, message: wire::VoteRequest) -> BoxFuture<'_, Result<wire::VoteResponse>> {
        Box::pin(async move {
            let request = self.vote_request(message)?;
            let answer = self
                .raft
                .vote(request)
                .await
                .map_err(|error| Error::new(ErrorKind::Stopped, error.to_string()))?;
            Ok(self.vote_answer(&answer))
        })
    }

    /// Returns whether this node would grant a vote.
    pub(crate) fn pre_vote(&self, message: wire::VoteRequest) -> BoxFuture<'_, Result<wire::VoteResponse>> {
        Box::pin(async move {
            let request = self.vote_request(message)?;
            let answer = self.raft.pre_vote(request).await;
            let mut answer = answer.map_err(|error| Error::new(ErrorKind::Stopped, error.to_string()))?;
            // A pre-vote must not disturb an election or a handover that may be under way.
            answer.vote_granted &= !self.log.writes().are_pre_votes_paused();
            Ok(self.vote_answer(&answer))
        })
    }

    /// Converts openraft's answer. It adds this node's estimate of the cluster time, which the candidate
    /// continues from if it knows no time of a leader itself.
    fn vote_answer(&self, answer: &VoteResponse<Types>) -> wire::VoteResponse {
        let estimate = self.time.estimate();
        wire::VoteResponse {
            vote: Some(answer.vote.to_wire()),
            granted: answer.vote_granted,
            last_log_id: answer.last_log_id.as_ref().map(Wire::to_wire),
            time_ns: estimate.time_ns,
            is_time_of_leader: estimate.is_from_leader,
        }
    }

    /// Checks a request for a vote or a pre-vote, and converts it for openraft. Fails if this node must not
    /// support the candidate: during the silence after its start, or because the candidate lacks entries.
    fn vote_request(&self, mut message: wire::VoteRequest) -> Result<VoteRequest<Types>> {
        if planted(Bug::VoteIgnoresLog)
            && let Some(last) = &mut message.last_log_id
        {
            last.index += 1_000;
        }
        self.check(message.header.as_ref())?;
        let vote = Vote::required(message.vote, "a vote request has no vote")?;
        let own_vote = self.log.last_vote().map_err(|error| Error::io("read the Raft log", &error))?;

        // In a handover, this is the vote of the leader that has asked the candidate to take over. In any
        // other election it is `None`. A `Vote` names a term and a node, and a greater vote is newer.
        let transfer_from = Vote::optional(message.transfer_from)?;

        // Before its restart, this node may have promised a leader to vote for no other node. The promise
        // protects the leader's lease. A leader that hands over holds no lease any more, and neither do its
        // predecessors, so the promise is void then.
        let is_lease_over = transfer_from.is_some() && transfer_from >= own_vote;
        if env::now() < self.silent_until && !is_lease_over {
            let text = "the node has just started, and may have promised a leader not to vote yet";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }

        let last_log_id = LogId::optional(message.last_log_id)?;
        if !self.lost_entries.allow(last_log_id) {
            let text = "the candidate lacks entries that are committed, or that this node has acknowledged";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        let leadership_transfer_from =
            if planted(Bug::LeaseWithoutVoteRefusal) { own_vote } else { transfer_from };
        Ok(VoteRequest { vote, last_log_id, leadership_transfer_from })
    }

    /// Handles the leader's request to hand over its leadership. The target, `message.to`, stands for
    /// election. Every receiver stays out of other elections for a moment.
    pub(crate) fn take_over(&self, message: wire::TransferLeaderRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.check(message.header.as_ref())?;
            let is_target = message.to == self.me.now().node_id;
            // The stall watcher turns elections off while the disk of this node hangs.
            if is_target && !self.raft.runtime_config().is_elect_enabled() {
                return Err(Error::new(ErrorKind::Refused, "this node is stalled, and cannot lead"));
            }
            let from = Vote::required(message.from, "a transfer of leadership has no vote")?;
            self.yield_to_successor();
            let request =
                TransferLeaderRequest::new(from, NodeId(message.to), LogId::optional(message.last_log_id)?);
            let answer = self.raft.handle_transfer_leader(request).await;
            let answer = answer.map_err(|error| Error::new(ErrorKind::Stopped, error.to_string()))?;
            answer.map_err(|error| Error::new(ErrorKind::Refused, error.to_string()))
        })
    }

    /// Prepares the transfer of a snapshot. Returns for each of its files how many bytes this node already
    /// has.
    pub(crate) async fn snapshot_state(&self, message: wire::SnapshotStateRequest) -> Result<Vec<u64>> {
        self.check(message.header.as_ref())?;
        let meta = message.meta.ok_or(Malformed("a snapshot has no metadata"))?;
        let directory = Arc::clone(&self.directory);
        blocking(move || Ok(Incoming::open(directory, meta, message.files)?.state())).await
    }

    /// Receives a snapshot and installs it. Returns the vote of this node, from which the sender learns
    /// whether a newer leader has replaced it.
    ///
    /// The stream has one `Start`, any number of `Data` chunks, and one `Checksum`, in this order.
    pub(crate) fn snapshot_in(
        &self,
        mut chunks: Inbound<wire::SnapshotChunk>,
    ) -> BoxFuture<'_, Result<wire::RaftVote>> {
        Box::pin(async move {
            let Some(Part::Start(start)) = next_part(&mut chunks).await? else {
                return Err(Malformed("a snapshot lacks its first message").into());
            };
            self.check(start.header.as_ref())?;
            let vote = Vote::required(start.vote, "a snapshot has no vote")?;
            let meta = start.meta.ok_or(Malformed("a snapshot has no metadata"))?;
            let directory = Arc::clone(&self.directory);
            let mut incoming = blocking(move || Incoming::open(directory, meta, start.files)).await?;
            loop {
                match next_part(&mut chunks).await? {
                    Some(Part::Data(data)) => {
                        // The blocking thread takes `incoming`, and hands it back after the write.
                        incoming = blocking(move || incoming.write(&data).map(|()| incoming)).await?;
                    }
                    Some(Part::Checksum(checksum)) => {
                        let data = blocking(move || incoming.finish(checksum)).await?;
                        let snapshot = Snapshot { meta: data.files.meta.clone(), snapshot: data };
                        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
                        return Ok(installed.map_err(|error| stopped(&error))?.vote.to_wire());
                    }
                    Some(Part::Start(_)) => return Err(Malformed("a snapshot begins twice").into()),
                    None => {
                        return Err(Error::new(ErrorKind::Unavailable, "the snapshot is incomplete"));
                    }
                }
            }
        })
    }

    /// Sends the snapshot of this leader to a member that has not asked for it.
    #[cfg(test)]
    pub(crate) async fn send_snapshot(&self, to: u32, address: &str) {
        let vote = self.log.last_vote().unwrap().unwrap();
        let files = self.raft.get_snapshot().await.unwrap().unwrap().snapshot.files;
        let client = crate::peers::client(self.me.channel(address).unwrap());
        let sent = super::snapshot_sender::send(client, &self.followers, self.me.header(to), &vote, &files);
        assert!(sent.await.is_ok());
    }
}

/// The content of the next chunk; `None` at the end of the stream, or if the chunk is empty.
async fn next_part(chunks: &mut Inbound<wire::SnapshotChunk>) -> Result<Option<Part>> {
    Ok(chunks.next().await.transpose()?.and_then(|chunk| chunk.part))
}

/// Runs file operations on a thread that may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = env::spawn_blocking(work).await;
    done.unwrap_or_else(|_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down")))
}

fn log_write_error(error: std::io::Error) -> Error {
    Error::io("write to the Raft log", &error)
}

/// Converts an append for openraft. Refuses it if an entry holds a command that this version does not know.
fn append_request(message: wire::AppendRequest) -> Result<AppendEntriesRequest<Types>> {
    let entries = message.entries.into_iter().map(Entry::from_wire).collect::<Result<Vec<_>, _>>()?;
    // Decoding drops a command of an unknown kind, so the log would keep an entry that no version can apply.
    let has_unknown_command = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(command) => command.message.kind.is_none(),
        _ => false,
    };
    if entries.iter().any(has_unknown_command) {
        return Err(Error::new(
            ErrorKind::Unsupported,
            "an entry holds a command that this node does not know",
        ));
    }
    Ok(AppendEntriesRequest {
        vote: Vote::required(message.vote, "an append has no vote")?,
        prev_log_id: LogId::optional(message.previous)?,
        entries,
        leader_commit: LogId::optional(message.leader_commit)?,
    })
}

/// A response that holds only `result`. The caller fills in the state of the node.
fn append_answer(result: AppendResult<Types>) -> wire::AppendResponse {
    let outcome = match result {
        Ok(matched) => {
            append_response::Result::Matched(wire::Matched { through: matched.as_ref().map(Wire::to_wire) })
        }
        Err(AppendError::Conflict { log_id: at, .. }) => append_response::Result::Conflict(at.to_wire()),
        Err(AppendError::HigherVote(vote)) => append_response::Result::HigherVote(vote.to_wire()),
    };
    wire::AppendResponse { result: Some(outcome), ..Default::default() }
}

fn append_failure(error: Error) -> wire::AppendResponse {
    wire::AppendResponse {
        result: Some(append_response::Result::Failure(error.into())),
        ..Default::default()
    }
}

/// The sender of a message, according to its header.
fn sender(header: Option<&wire::PeerHeader>) -> String {
    let from = header.and_then(|header| header.from.as_ref());
    from.map_or_else(String::new, |from| format!("node {} at {}", from.node_id, from.address))
}
