//! Requests between the Redis servers of the nodes: messages, cursors, scripts and event names.
//!
//! The call `Peer.Relay` passes a message to the Redis server of another member, without the leader or the
//! log. Adjacent `PUBLISH` commands of up to 8 KiB share one call, unless the receiver takes only one at a
//! time. A node of version 0.1.0 does not know `Peer.Relay`, and counts as a node without Redis clients.
//!
//! Invariants: a member that fails a request is skipped until it answers again, so it delays clients only once.
//! If it has missed a published message, it then disconnects its subscribers. Field numbers never change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use pentad_keyspace::{Consistency, Result};
use pentad_protocol::{Failure, FailureKind};
use pentad_server::Relay;
use prost::Message as _;

use crate::pubsub::{EventsQuery, Message, Record, SubscriptionKind};
use crate::server::{Shared, locked};

/// The name under which the nodes relay these requests.
pub(crate) const PROTOCOL: &str = "redis";
/// How long a member may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);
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
    #[prost(message, tag = "8")]
    FlushScripts(()),
    /// Finds the events of commits.
    #[prost(message, tag = "9")]
    Events(EventsQuery),
    /// Reports a new namespace before its first write.
    #[prost(message, tag = "10")]
    NewNamespace(()),
    /// Delivers messages in order, and counts the receivers of each.
    #[prost(message, tag = "11")]
    PublishAll(Messages),
}

#[derive(Clone, prost::Message)]
pub(crate) struct Messages {
    #[prost(message, repeated, tag = "1")]
    pub(crate) messages: Vec<Message>,
}

/// The answer of one node, or the sum of several.
#[derive(Clone, prost::Message)]
pub(crate) struct Answer {
    #[prost(uint64, tag = "1")]
    pub(crate) count: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) found: Vec<Bytes>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) records: Vec<Record>,
    /// Whether a node has evicted records that may be wanted, or has just failed.
    #[prost(bool, tag = "4")]
    pub(crate) is_partial: bool,
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) counts: Vec<u64>,
}

impl Answer {
    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.found.extend(other.found);
        self.records.extend(other.records);
        self.is_partial |= other.is_partial;
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        for (sum, count) in self.counts.iter_mut().zip(other.counts) {
            *sum += count;
        }
    }
}

/// The members that do not answer, and for each whether it has missed a message.
pub(crate) type Unreachable = Mutex<HashMap<u32, bool>>;

impl Shared {
    /// Asks this node and all others.
    pub(crate) async fn ask_all(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let mut answer = self.answer_here(request.clone()).await?;
        answer.add(self.ask_others(request).await?);
        Ok(answer)
    }

    /// Asks all other nodes that are reachable.
    pub(crate) async fn ask_others(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let is_message = matches!(request, Request::Publish(_) | Request::PublishAll(_));
        let request = &request;
        let ask = |member| async move {
            if let Some(has_missed) = locked(&self.unreachable).get_mut(&member) {
                *has_missed |= is_message;
                return Answer::default();
            }
            self.send(member, Some(request.clone())).await.unwrap_or_else(|failure| {
                self.skip(member, is_message, &failure);
                Answer { is_partial: true, ..Answer::default() }
            })
        };
        let mut sum = Answer::default();
        for answer in join_all(self.gateway.other_members()?.into_iter().map(ask)).await {
            sum.add(answer);
        }
        Ok(sum)
    }

    async fn send(&self, member: u32, request: Option<Request>) -> Result<Answer, Failure> {
        let envelope = Envelope { request };
        let relayed = Box::pin(self.gateway.relay(member, PROTOCOL, envelope.encode_to_vec().into()));
        let late = |_| Failure::new(FailureKind::TimedOut, format!("node {member} does not answer in time"));
        let Some(answer) = tokio::time::timeout(ANSWER_MAX, relayed).await.map_err(late)?? else {
            return Ok(Answer::default());
        };
        let mut answer = Answer::decode(answer).map_err(|error| Failure::invalid(error.to_string()))?;
        if let (Some(Request::PublishAll(all)), []) = (envelope.request, &answer.counts[..]) {
            // An older node takes one message at a time.
            for message in all.messages {
                answer.counts.push(Box::pin(self.send(member, Some(Request::Publish(message)))).await?.count);
            }
        }
        Ok(answer)
    }

    /// Skips a member until it answers a probe. `has_missed` says whether the failed request was a published message.
    fn skip(self: &Arc<Self>, member: u32, has_missed: bool, failure: &Failure) {
        let mut unreachable = locked(&self.unreachable);
        if let Some(has_missed_earlier) = unreachable.get_mut(&member) {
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
            // In this order, no skipped message follows the report.
            let has_missed = locked(&shared.unreachable).remove(&member) == Some(true);
            if has_missed && let Err(failure) = shared.send(member, Some(Request::Missed(()))).await {
                shared.skip(member, true, &failure);
            }
        });
    }

    async fn answer_here(self: &Arc<Self>, request: Request) -> Result<Answer> {
        let mut answer = Answer::default();
        match request {
            Request::Publish(message) => answer.count = self.channels.publish(&message),
            Request::PublishAll(all) => {
                for message in &all.messages {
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
