//! Requests between the Redis servers of the nodes.
//!
//! Subscriptions, SCAN cursors, scripts and event names live in the memory of one node. A node that needs
//! those of the whole cluster sends a `Request` with `Shared::ask_all` or `Shared::ask_others`. Each
//! member replies with an `Answer`, and the sender adds the answers up.
//!
//! A request travels in the call `Peer.Relay`, directly to the other member, without the leader or the log.
//!
//! A member that fails a request goes through these steps, so that it delays clients only once:
//!
//! 1. The sender marks the member as unreachable, and leaves it out of further requests.
//! 2. A background task probes the member with empty requests until it answers, and then removes the mark.
//! 3. If the member has missed a published message meanwhile, the task sends `Request::Missed`. The member
//!    then disconnects its subscribers, so that they notice the loss.
//!
//! Invariant: the field numbers of the messages never change, because nodes of different versions exchange
//! them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use pentad_keyspace::{Consistency, Result};
use pentad_protocol::{Failure, FailureKind};
use pentad_server::Relay;
use prost::Message as _;

use crate::pubsub::{CommitEvents, EventsQuery, Message, SubscriptionKind};
use crate::server::{Shared, locked};

/// The name under which the nodes relay these requests.
pub(crate) const PROTOCOL: &str = "redis";
/// How long a member may take to answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause between two probes of an unreachable member.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// The wrapper of a request. An envelope with a missing or unknown request gets an empty answer.
#[derive(Clone, prost::Message)]
struct Envelope {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    request: Option<Request>,
}

#[derive(Clone, prost::Oneof)]
pub(crate) enum Request {
    /// Delivers a message, and counts its receivers.
    #[prost(message, tag = "1")]
    Publish(Message),
    /// Reports that the receiver has missed a message.
    #[prost(message, tag = "2")]
    Missed(()),
    /// Counts the subscribers of a channel.
    #[prost(bytes = "bytes", tag = "3")]
    Subscribers(Bytes),
    /// Lists the subscribed channels that match a pattern.
    #[prost(bytes = "bytes", tag = "4")]
    Channels(Bytes),
    /// Lists the subscribed patterns.
    #[prost(message, tag = "5")]
    Patterns(()),
    /// Finds the last key of a SCAN cursor.
    #[prost(uint64, tag = "6")]
    Cursor(u64),
    /// Finds the source of a script by its digest.
    #[prost(string, tag = "7")]
    Script(String),
    /// Empties the script cache.
    #[prost(message, tag = "8")]
    FlushScripts(()),
    /// Finds the event names of commits, for keyspace notifications.
    #[prost(message, tag = "9")]
    Events(EventsQuery),
    /// Reports a new namespace before its first write, so that the receiver can begin to watch it.
    #[prost(message, tag = "10")]
    NewNamespace(()),
    /// Delivers messages in order, and counts the receivers of each. Adjacent PUBLISH commands of up to 8 KiB
    /// share one such request.
    #[prost(message, tag = "11")]
    PublishAll(Messages),
}

#[derive(Clone, prost::Message)]
pub(crate) struct Messages {
    #[prost(message, repeated, tag = "1")]
    pub(crate) messages: Vec<Message>,
}

/// The answer of one node, or the sum of several answers. Each kind of request fills only its own fields.
#[derive(Clone, prost::Message)]
pub(crate) struct Answer {
    /// The receivers of `Publish`, or the subscribers for `Subscribers`.
    #[prost(uint64, tag = "1")]
    pub(crate) count: u64,
    /// The names for `Channels` and `Patterns`, the key for `Cursor`, or the source for `Script`.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) found: Vec<Bytes>,
    /// The commits for `Events`.
    #[prost(message, repeated, tag = "3")]
    pub(crate) commits: Vec<CommitEvents>,
    /// Whether a node has evicted commits that may be wanted, or has just failed.
    #[prost(bool, tag = "4")]
    pub(crate) is_partial: bool,
    /// The receivers of each message of `PublishAll`.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) counts: Vec<u64>,
}

impl Answer {
    /// Adds the answer of another node to this sum.
    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.found.extend(other.found);
        self.commits.extend(other.commits);
        self.is_partial |= other.is_partial;
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        for (sum, count) in self.counts.iter_mut().zip(other.counts) {
            *sum += count;
        }
    }
}

/// The ids of the members that do not answer. The value says whether the member has missed a published
/// message.
pub(crate) type Unreachable = Mutex<HashMap<u32, bool>>;

impl Shared {
    pub(crate) async fn ask_all(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let mut answer = self.answer_here(request.clone()).await?;
        answer.add(self.ask_others(request).await?);
        Ok(answer)
    }

    /// Asks all other nodes that are reachable.
    pub(crate) async fn ask_others(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let members = self.gateway.other_members()?;
        let answers = join_all(members.into_iter().map(|member| self.ask_member(member, &request))).await;
        let mut sum = Answer::default();
        for answer in answers {
            sum.add(answer);
        }
        Ok(sum)
    }

    /// Asks one member. The answer is empty if the member is marked as unreachable, or fails this request.
    async fn ask_member(self: &Arc<Self>, member: u32, request: &Request) -> Answer {
        let is_publish = matches!(request, Request::Publish(_) | Request::PublishAll(_));
        if let Some(has_missed) = locked(&self.unreachable).get_mut(&member) {
            *has_missed |= is_publish;
            return Answer::default();
        }
        match self.send(member, Some(request.clone())).await {
            Ok(answer) => answer,
            Err(failure) => {
                self.mark_unreachable(member, is_publish, &failure);
                Answer { is_partial: true, ..Answer::default() }
            }
        }
    }

    /// Sends a request to a member, and waits for its answer. Without a request, the call is a probe.
    async fn send(&self, member: u32, request: Option<Request>) -> Result<Answer, Failure> {
        let envelope = Envelope { request };
        let relayed = Box::pin(self.gateway.relay(member, PROTOCOL, envelope.encode_to_vec().into()));
        let late = |_| Failure::new(FailureKind::TimedOut, format!("node {member} does not answer in time"));
        let relay_result = tokio::time::timeout(ANSWER_TIME_MAX, relayed).await.map_err(late)?;
        let Some(encoded) = relay_result? else {
            // The node is no member any more, or runs no Redis server.
            return Ok(Answer::default());
        };
        Answer::decode(encoded).map_err(|error| Failure::invalid(error.to_string()))
    }

    /// Leaves a member out of all requests until it answers a probe. `has_missed` says whether the failed
    /// request was a published message.
    fn mark_unreachable(self: &Arc<Self>, member: u32, has_missed: bool, failure: &Failure) {
        let mut unreachable = locked(&self.unreachable);
        if let Some(has_missed_earlier) = unreachable.get_mut(&member) {
            // A task is probing the member already.
            *has_missed_earlier |= has_missed;
            return;
        }
        unreachable.insert(member, has_missed);
        tracing::warn!(member, why = %failure.message, "the Redis server skips a member until it answers");
        let shared = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(PROBE_PAUSE).await;
                if shared.send(member, None).await.is_ok() {
                    break;
                }
            }
            // The mark is removed before the report is sent, so that no skipped message follows the report.
            let has_missed = locked(&shared.unreachable).remove(&member) == Some(true);
            if has_missed && let Err(failure) = shared.send(member, Some(Request::Missed(()))).await {
                shared.mark_unreachable(member, has_missed, &failure);
            }
        });
    }

    /// Answers a request from the state of this node.
    async fn answer_here(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let mut answer = Answer::default();
        match request {
            Request::Publish(message) => answer.count = self.channels.publish(&message),
            Request::PublishAll(Messages { messages }) => {
                for message in &messages {
                    answer.counts.push(self.channels.publish(message));
                    tokio::task::coop::consume_budget().await;
                }
            }
            Request::Missed(()) => self.channels.disconnect(None, "this node has missed a published message"),
            Request::Subscribers(channel) => answer.count = self.channels.subscribers(&channel),
            Request::Channels(pattern) => {
                answer.found = self.channels.list(SubscriptionKind::Channel, &pattern)
            }
            Request::Patterns(()) => answer.found = self.channels.list(SubscriptionKind::Pattern, b"*"),
            Request::Cursor(cursor) => answer.found.extend(self.cursors.find(cursor)),
            Request::Script(digest) => answer.found.extend(self.scripts.find(&digest)),
            Request::FlushScripts(()) => self.scripts.clear(),
            Request::Events(query) => answer = self.journal.find(&query).await,
            Request::NewNamespace(()) => self.follow_namespaces(Consistency::Linearizable).await?,
        }
        Ok(answer)
    }
}

impl Relay for Shared {
    /// Answers a request that another node has relayed to this node.
    fn answer(self: Arc<Self>, message: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        Box::pin(async move {
            let envelope = Envelope::decode(message).map_err(|error| Failure::invalid(error.to_string()))?;
            let Some(request) = envelope.request else { return Ok(Bytes::new()) };
            match self.answer_here(request).await {
                Ok(answer) => Ok(answer.encode_to_vec().into()),
                Err(error) => Err(Failure::new(FailureKind::Unavailable, error.to_string())),
            }
        })
    }
}
