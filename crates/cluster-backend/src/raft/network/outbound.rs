//! The sending side of Raft's network: implements openraft's network traits with the gRPC service `Peer`.
//!
//! openraft asks `Network` for a `PeerLink` to each node that it wants to reach, and sends through that link:
//!
//! - Appends and heartbeats travel on streams (`stream_append`). Each answer also updates what the leader
//!   knows of that follower.
//! - Votes, pre-votes and handovers of the leadership are single calls (`call_in_election`).
//! - A snapshot travels in chunks (`full_snapshot`). After a refusal, the link pauses before it reports the
//!   failure, so that openraft does not send the snapshot again at once.
//!
//! openraft passes the time limit of each call in an `RPCOption`. Its `hard_ttl` is the whole limit, and its
//! `soft_ttl` three quarters of that. Both are too short for a slow disk or link, so this file uses
//! multiples.
//!
//! Invariants: every call, and the first message of every stream, names its sender and receiver. The receiver
//! refuses it if they do not match. Responses to appends have the order of the appends. Heartbeats, appends
//! and snapshots use separate links, each with its own connection, so a large append delays no heartbeat and
//! a snapshot delays no append.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::Stream;
use futures_util::StreamExt as _;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use pentad_protocol::security::Fault;
use pentad_protocol::wire;
use pentad_protocol::wire::peer_client::PeerClient;
use pentad_server::telemetry::Warnings;
use tonic::Code;

use super::addresses::Addresses;
use super::followers::{AppendStream, Followers};
use super::pacing::Coverage;
use super::snapshot_sender;
use super::snapshot_sender::Unsent;
use super::versions::{OldVersion, Versions};
use super::vote_channels::VoteChannels;
use crate::env::Channel;
use crate::identity::LocalNode;
use crate::planted::{Bug, planted};
use crate::raft::convert::{Malformed, Wire};
use crate::raft::log_store::LogStore;
use crate::raft::lost_entries::LostEntries;
use crate::raft::replica::SnapshotData;
use crate::raft::time::ClusterTime;
use crate::raft::types::{LogId, Member, NodeId, Snapshot, Types, Vote};
use crate::{env, peers};

/// How long a follower may take to respond to an append, as a multiple of openraft's timeout for a message
/// that needs no disk access. After that it must at least answer heartbeats. With the default timeouts this
/// is 4.8 s.
const ANSWER_TIMEOUT_FACTOR: u32 = 32;
/// How long a request of an election may take, as a multiple of the shortest election timeout.
const VOTE_TIMEOUT_FACTOR: u32 = 4;
/// How long an answer may wait for the disk of the other node. A repeated request would only wait again.
const DISK_WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause after the first refusal of a snapshot. Each further refusal doubles it, up to the maximum.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The answer to an append. The outer error is a failed call. The inner error is the follower's rejection: a
/// conflict or a higher vote.
type Answer = Result<AppendResult<Types>, RPCError<Types>>;

/// The receiving side of a stream of appends.
struct AnswerStream {
    messages: tonic::Streaming<wire::AppendResponse>,
    /// The number of requests that were sent and have no answer yet.
    unanswered: Arc<AtomicUsize>,
    /// The stream as `Followers` knows it.
    registration: AppendStream,
}

/// Creates connections to other nodes.
#[derive(Clone)]
pub(crate) struct Network {
    pub(in crate::raft) me: Arc<LocalNode>,
    pub(in crate::raft) time: Arc<ClusterTime>,
    pub(in crate::raft) followers: Arc<Followers>,
    pub(in crate::raft) versions: Arc<Versions>,
    pub(in crate::raft) lost_entries: Arc<LostEntries>,
    pub(in crate::raft) warnings: Arc<Warnings>,
    pub(in crate::raft) addresses: Arc<Addresses>,
    pub(in crate::raft) vote_channels: Arc<VoteChannels>,
    pub(in crate::raft) log: LogStore,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerLink;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> PeerLink {
        let address = self.addresses.now(target.0, &node.address);
        let channel = self.me.channel(&address);
        PeerLink { network: self.clone(), target, address, channel }
    }
}

/// The connection to one node, established at the first request and again after a loss.
pub(crate) struct PeerLink {
    network: Network,
    target: NodeId,
    address: String,
    /// The connection to `address`, or the reason why none can be made.
    channel: Result<Channel, String>,
}

impl PeerLink {
    /// The connection to the present address of the node.
    fn channel(&mut self) -> Result<Channel, RPCError<Types>> {
        let present_address = self.network.addresses.now(self.target.0, &self.address);
        if present_address != self.address {
            self.channel = self.network.me.channel(&present_address);
            self.address = present_address;
        }
        match &self.channel {
            Ok(channel) => Ok(channel.clone()),
            Err(text) => Err(RPCError::Unreachable(Unreachable::from_string(text))),
        }
    }

    /// A client for a node that is not known to be too old.
    fn client(&mut self) -> Result<PeerClient<Channel>, RPCError<Types>> {
        let channel = self.channel()?;
        match self.network.versions.check(self.target.0, &self.address) {
            Some(version) => Err(self.refuse(version)),
            None => Ok(peers::client(channel)),
        }
    }

    /// A client for entries and snapshots, which must never reach a node that is too old.
    async fn verified_client(&mut self) -> Result<PeerClient<Channel>, RPCError<Types>> {
        let channel = self.channel()?;
        match self.network.versions.verify(self.target.0, channel.clone()).await {
            Ok(None) => Ok(peers::client(channel)),
            Ok(Some(version)) => Err(self.refuse(version)),
            Err(status) => Err(self.note_failure(&status)),
        }
    }

    /// The error for a node that is too old. Logs it once.
    fn refuse(&self, version: OldVersion) -> RPCError<Types> {
        let why = format!("node {} at {} {version}", self.target, self.address);
        if self.network.warnings.should_log(&format!("version of node {}", self.target), &why) {
            tracing::warn!(%why, "another node is refused");
        }
        RPCError::Unreachable(Unreachable::from_string(why))
    }

    /// A client for a request of an election. It reuses a connection that has just answered, if there is one,
    /// because a new TLS handshake can outlast a round of the election.
    fn vote_client(&mut self) -> Result<PeerClient<Channel>, RPCError<Types>> {
        if let Some(channel) = self.network.vote_channels.get(&self.address) {
            self.channel = Ok(channel);
        }
        self.client()
    }

    fn header(&self) -> wire::PeerHeader {
        self.network.me.header(self.target.0)
    }

    /// Converts the status of a failed call for openraft. Also records what the status says about either
    /// node, and logs a cause that needs an operator.
    ///
    /// A node that is down, or that refuses this node, becomes `Unreachable`: openraft then pauses as
    /// `backoff` says before it replicates again. Any other failure becomes `Network`, after which openraft
    /// pauses only if failures accumulate.
    fn note_failure(&self, status: &tonic::Status) -> RPCError<Types> {
        let text = format!("node {} at {}: {}", self.target, self.address, status.message());
        if status.code() == Code::FailedPrecondition {
            // The refusal may say that this node was removed from the cluster.
            self.network.me.note_refused(status.message());
            self.warn_of_refusal(status);
        }
        if let Some(fault) = Fault::of(status) {
            self.warn_of_certificates(&fault.to_string());
        }
        if status.code() == Code::Unavailable {
            // The node is down. It may return as a newer version or with free disk space, so it may then
            // accept a snapshot that it has refused before.
            self.network.followers.forget_refusal(self.target.0);
        }
        match status.code() {
            Code::Unavailable | Code::FailedPrecondition => {
                RPCError::Unreachable(Unreachable::from_string(text))
            }
            _ => RPCError::Network(NetworkError::from_string(text)),
        }
    }

    /// Logs that the other node refuses this node, unless the same refusal was the last to be logged.
    fn warn_of_refusal(&self, status: &tonic::Status) {
        if self.network.warnings.should_log(&format!("refusal of node {}", self.target), status.message()) {
            tracing::warn!(node = self.target.0, address = %self.address, why = status.message(), "refused by another node");
        }
    }

    /// Logs a fault of the certificates, unless the same fault was the last to be logged.
    fn warn_of_certificates(&self, why: &str) {
        if self.network.warnings.should_log(&format!("certificates of node {}", self.target), why) {
            tracing::warn!(node = self.target.0, address = %self.address, %why, "cannot connect to another node");
        }
    }

    /// Whether the node has answered on any stream, such as that of the heartbeats.
    fn has_answered_within(&self, time: Duration) -> bool {
        self.network.followers.answered_at(self.target.0).is_some_and(|at| env::now() - at < time)
    }

    fn timeout_error(&self, action: RPCTypes, timeout: Duration) -> RPCError<Types> {
        RPCError::Timeout(Timeout {
            action,
            id: NodeId(self.network.me.now().node_id),
            target: self.target,
            timeout,
        })
    }

    /// Awaits a call of an election or a handover, and keeps its connection for the next request for a vote.
    /// `disk_wait` extends the timeout for a call that the other node answers only after a sync.
    async fn call_in_election<T>(
        &self,
        action: RPCTypes,
        option: &RPCOption,
        disk_wait: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, RPCError<Types>> {
        let network_timeout = option.hard_ttl() * VOTE_TIMEOUT_FACTOR;
        let total_timeout = network_timeout + disk_wait;
        let answer =
            env::timeout(total_timeout, call).await.map_err(|_| self.timeout_error(action, total_timeout))?;
        let answer = answer.map_err(|status| self.note_failure(&status))?;
        if let Ok(channel) = &self.channel {
            let kept_until = env::now() + network_timeout;
            self.network.vote_channels.keep(&self.address, channel.clone(), kept_until);
        }
        Ok(answer.into_inner())
    }

    /// Waits for the next answer of a stream of appends; `None` at the end of the stream.
    ///
    /// An answer is due within `answer_max`. A node that still answers heartbeats gets about
    /// [`DISK_WAIT_MAX`] more.
    async fn next_answer(&self, stream: &mut AnswerStream, answer_max: Duration) -> Option<Answer> {
        let mut waited = Duration::ZERO;
        let message = loop {
            match env::timeout(answer_max, stream.messages.message()).await {
                Ok(Ok(message)) => break message?,
                Ok(Err(status)) => return Some(Err(self.note_failure(&status))),
                // No request is pending, so no response is due.
                Err(_) if stream.unanswered.load(Relaxed) == 0 => {}
                // The node is alive, so the answer probably waits for its disk.
                Err(_) if waited < DISK_WAIT_MAX && self.has_answered_within(answer_max / 2) => {
                    waited += answer_max;
                }
                Err(_) => return Some(Err(self.timeout_error(RPCTypes::AppendEntries, answer_max))),
            }
        };
        if let Some(wire::append_response::Result::Failure(failure)) = &message.result {
            // The failure may say that this node was removed from the cluster.
            self.network.me.note_refused(&failure.message);
        } else if let Some(version) = self.network.versions.note_level(self.target.0, message.level) {
            // The node has gone back to an old version since it was verified.
            return Some(Err(self.refuse(version)));
        }
        self.network.followers.note_answer(&mut stream.registration, &message);
        Some(append_answer(message))
    }

    /// The answers to a stream of appends. Every answer but a match ends the stream.
    fn answers_until_failure(
        &self,
        answers: AnswerStream,
        answer_max: Duration,
    ) -> impl Stream<Item = Answer> + Send {
        // The state is `None` once the stream has to end.
        futures_util::stream::unfold(Some(answers), move |answers| async move {
            let mut answers = answers?;
            let answer = self.next_answer(&mut answers, answer_max).await?;
            let is_match = matches!(answer, Ok(Ok(_)));
            if !is_match {
                return Some((answer, None));
            }
            answers.unanswered.fetch_sub(1, Relaxed);
            Some((answer, Some(answers)))
        })
    }

    /// Waits before a refused snapshot is sent again. A restart of the node ends the pause.
    async fn pause_after_refusal(&self, why: &str) {
        let followers = &self.network.followers;
        let node = self.target.0;
        let refusals_in_a_row = followers.note_refusal(node, why);
        let factor = 2_u32.saturating_pow(refusals_in_a_row - 1);
        let deadline = env::now() + REFUSAL_PAUSE.saturating_mul(factor).min(REFUSAL_PAUSE_MAX);
        // `note_failure` clears the refusal when another link finds the node down.
        while env::now() < deadline
            && followers.replication(node).snapshot_refusal.is_some()
            && !planted(Bug::SnapshotResentAtOnce)
        {
            env::sleep(REFUSAL_PAUSE / 4).await;
        }
    }

    /// Converts the answer to a request for a vote or a pre-vote, and records the voter's time.
    fn accept_vote_answer(
        &self,
        rpc: &VoteRequest<Types>,
        mut answer: wire::VoteResponse,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.network.time.observe_voter(self.target.0, &answer);
        // A candidate votes for itself. If its own log lacks entries that it should have, it must not win, so
        // it declines the votes of the others.
        answer.granted &= self.network.lost_entries.allow(rpc.last_log_id);
        vote_answer(answer).map_err(|error| malformed(&error))
    }

    fn vote_message(&self, rpc: &VoteRequest<Types>) -> wire::VoteRequest {
        wire::VoteRequest {
            header: Some(self.header()),
            vote: Some(rpc.vote.to_wire()),
            last_log_id: rpc.last_log_id.as_ref().map(Wire::to_wire),
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
            transfer_from: rpc.leadership_transfer_from.as_ref().map(Wire::to_wire),
        }
    }
}

impl RaftNetworkV2<Types> for PeerLink {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, rpc: AppendEntriesRequest<Types>, option: RPCOption) -> Answer {
        let requests = Box::pin(futures_util::stream::once(async { rpc }));
        let mut answers = RaftNetworkV2::stream_append(self, requests, option).await?;
        let unanswered = || RPCError::Network(NetworkError::from_string("the other node gave no answer"));
        answers.next().await.ok_or_else(unanswered)?
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let answer_max = option.soft_ttl() * ANSWER_TIMEOUT_FACTOR;

            // The first request names the leader. Take it out to register the stream, and put it back in
            // front.
            let mut input = input;
            let Some(first) = input.next().await else { return Ok(futures_util::stream::empty().boxed()) };
            let registration = self.network.followers.begin_stream(self.target.0, first.vote.leader_id);
            let requests = futures_util::stream::once(std::future::ready(first)).chain(input);

            // Pace the requests, and turn each into a message. The pacing holds some requests back for a few
            // milliseconds, so that fewer of them carry the same entries and commits.
            let (requests, mut acknowledge) = self.network.log.pacing.throttle(requests, coverage_of);
            let mut client = self.verified_client().await?;
            let mut opening = wire::AppendRequest {
                header: Some(self.header()),
                acknowledged: registration.acknowledged.as_ref().map(Wire::to_wire),
                former_cluster_ids: self.network.log.former_clusters(),
                ..Default::default()
            };
            let time = Arc::clone(&self.network.time);
            let unanswered = Arc::new(AtomicUsize::new(0));
            let unanswered_for_sender = Arc::clone(&unanswered);
            let messages = requests.fuse().map(move |request| {
                unanswered_for_sender.fetch_add(1, Relaxed);
                // Only the first message gets the fields of `opening`, because `take` leaves them empty.
                append_message(std::mem::take(&mut opening), &request, time.lead())
            });

            // Open the stream.
            let responses = match env::timeout(answer_max, client.append(messages)).await {
                Ok(responses) => responses.map_err(|status| self.note_failure(&status))?.into_inner(),
                Err(_) => return Err(self.timeout_error(RPCTypes::AppendEntries, answer_max)),
            };

            // Pass the answers on to openraft, and report each match to the pacing.
            let link: &'s Self = self;
            let answers = AnswerStream { messages: responses, unanswered, registration };
            let stream = link.answers_until_failure(answers, answer_max).inspect(move |answer| {
                if let Ok(Ok(Some(matched))) = answer {
                    acknowledge(matched.index);
                }
            });
            Ok(Box::pin(stream) as BoxStream<'s, Answer>)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let mut client = self.vote_client()?;
        let message = self.vote_message(&rpc);
        let answer =
            self.call_in_election(RPCTypes::Vote, &option, DISK_WAIT_MAX, client.vote(message)).await?;
        self.accept_vote_answer(&rpc, answer)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.network.log.writes().are_pre_votes_paused() {
            return Err(RPCError::Network(NetworkError::from_string("another election is under way")));
        }
        let mut client = self.vote_client()?;
        let message = self.vote_message(&rpc);
        let answer =
            self.call_in_election(RPCTypes::Vote, &option, Duration::ZERO, client.pre_vote(message)).await?;
        self.accept_vote_answer(&rpc, answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let client = self.verified_client().await?;
        let files = &snapshot.snapshot.files;
        let transfer = snapshot_sender::send(client, &self.network.followers, self.header(), &vote, files);
        let mut cancel = std::pin::pin!(cancel);
        let answer = tokio::select! {
            biased;
            answer = transfer => answer,
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
        };
        let warning_subject = format!("snapshot for node {}", self.target);
        let vote_of_receiver = match answer {
            Ok(vote) => vote,
            Err(Unsent::Refused(why)) => {
                // Release the snapshot, so that a newer snapshot can remove its files during the pause.
                drop(snapshot);
                tokio::select! {
                    biased;
                    () = self.pause_after_refusal(&why) => {}
                    closed = cancel => return Err(StreamingError::Closed(closed)),
                }
                return Err(Unreachable::from_string(why).into());
            }
            Err(Unsent::Failed(status)) => {
                if self.network.warnings.should_log(&warning_subject, "it did not arrive") {
                    let node = self.target.0;
                    let error = status.message();
                    tracing::warn!(node, error, "a snapshot did not arrive; retrying");
                }
                return Err(self.note_failure(&status).into());
            }
        };
        self.network.followers.forget_refusal(self.target.0);
        if self.network.warnings.resolve(&warning_subject) {
            tracing::info!(node = self.target.0, "the snapshot has arrived");
        }
        Ok(SnapshotResponse::new(vote_of_receiver))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = wire::TransferLeaderRequest {
            header: Some(self.header()),
            from: Some(req.from_leader().to_wire()),
            to: req.to_node_id().0,
            last_log_id: req.last_log_id().map(Wire::to_wire),
        };
        let mut client = self.client()?;
        let call = client.transfer_leader(message);
        let answer = self.call_in_election(RPCTypes::TransferLeader, &option, Duration::ZERO, call).await;
        if let Err(RPCError::Unreachable(_)) = &answer {
            self.network.followers.note_missed_handover(self.target.0);
        }
        let Some(failure) = answer?.failure else { return Ok(Ok(())) };
        // The node has refused, perhaps because it still syncs its log or its vote. The leader will ask
        // again.
        Err(RPCError::Network(NetworkError::from_string(failure.message)))
    }

    /// The pauses before the next attempts to reach an unreachable node.
    fn backoff(&self) -> Option<Backoff> {
        let pauses_ms = [50, 100, 200, 400].into_iter().chain(std::iter::repeat(500));
        Some(Backoff::new(pauses_ms.map(Duration::from_millis)))
    }
}

/// The message for an append. `opening` has the fields that only the first message of a stream carries.
fn append_message(
    opening: wire::AppendRequest,
    request: &AppendEntriesRequest<Types>,
    time_ns: u64,
) -> wire::AppendRequest {
    wire::AppendRequest {
        vote: Some(request.vote.to_wire()),
        previous: request.prev_log_id.as_ref().map(Wire::to_wire),
        entries: request.entries.iter().map(Wire::to_wire).collect(),
        leader_commit: request.leader_commit.as_ref().map(Wire::to_wire),
        time_ns,
        ..opening
    }
}

/// Converts the response to an append for openraft.
fn append_answer(message: wire::AppendResponse) -> Answer {
    use wire::append_response::Result as Outcome;
    let no_result = Malformed("an answer to an append has no result");
    Ok(match message.result.ok_or_else(|| malformed(&no_result))? {
        Outcome::Matched(matched) => Ok(LogId::optional(matched.through).map_err(|error| malformed(&error))?),
        Outcome::Conflict(at) if planted(Bug::ConflictCountsAsMatch) => Ok(LogId::from_wire(at).ok()),
        Outcome::Conflict(at) => {
            let log_id = LogId::from_wire(at).map_err(|error| malformed(&error))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Outcome::HigherVote(vote) => {
            Err(AppendError::HigherVote(Vote::from_wire(vote).map_err(|error| malformed(&error))?))
        }
        Outcome::Failure(failure) => {
            return Err(RPCError::Unreachable(Unreachable::from_string(failure.message)));
        }
    })
}

/// The part of the log that a request covers, for the pacing; `None` if the request has no entries.
fn coverage_of(request: &AppendEntriesRequest<Types>) -> Option<Coverage> {
    let last = request.entries.last()?.log_id.index;
    Some(Coverage { last, committed: request.leader_commit.map(|id| id.index) })
}

fn vote_answer(message: wire::VoteResponse) -> Result<VoteResponse<Types>, Malformed> {
    let vote = Vote::required(message.vote, "an answer to a vote has no vote")?;
    Ok(VoteResponse::new(vote, LogId::optional(message.last_log_id)?, message.granted))
}

fn malformed(error: &Malformed) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(error))
}
