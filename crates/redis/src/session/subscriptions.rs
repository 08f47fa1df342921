//! The commands on channels: SUBSCRIBE, PUBLISH, PUBSUB and their variants.
//!
//! Each subscription is stored twice: in the session, which counts its own subscriptions, and in the node's
//! table `shared.channels`, which delivers the messages. A node knows only its own subscribers, so PUBLISH
//! and PUBSUB ask all nodes.
//!
//! A subscription may also receive *keyspace notifications*, the messages about changed keys on channels such
//! as `__keyspace@0__:KEY`. For those, the node has to watch the namespaces.
//!
//! SUBSCRIBE, PUBLISH and PUBSUB call `may_call` to count against the token's rate limit.
//!
//! Invariant: a subscription receives everything that is written or published after its confirmation.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{Consistency, Result};

use super::{Session, entry_bytes};
use crate::arguments::{is, shown};
use crate::invocation::Invocation;
use crate::peers::{Messages, Request};
use crate::pubsub::{Message, Subscription, SubscriptionKind, receives_notifications};
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

impl Session {
    /// Runs SUBSCRIBE or PSUBSCRIBE, and returns a confirmation for each channel or pattern in `names`.
    pub(super) async fn subscribe(&mut self, names: &[Bytes], kind: SubscriptionKind) -> Result<Vec<Reply>> {
        self.caller().may_call()?;
        let wants_notifications = names.iter().any(|name| receives_notifications(name, kind, None));
        // The notifications begin after the newest commit. Other subscriptions need no sequence.
        let after = if wants_notifications {
            self.caller().view(Consistency::Linearizable).await?.sequence()
        } else {
            0
        };
        let mut replies = Vec::with_capacity(names.len());
        for name in names {
            let name = Bytes::copy_from_slice(name);
            let subscription =
                Subscription { caller: self.caller().clone(), mailbox: Arc::clone(&self.mailbox), after };
            self.shared.channels.add(kind, name.clone(), self.id, subscription);
            let is_new = self.subscriptions.insert((kind, name.clone()));
            if is_new {
                self.entries_bytes += entry_bytes(&name);
            }
            let command = if kind == SubscriptionKind::Pattern { "psubscribe" } else { "subscribe" };
            replies.push(self.confirmation(command, Some(name)));
        }
        if wants_notifications {
            // Start the watches that the new subscriptions need.
            let followed = self.shared.follow_namespaces(Consistency::Eventual).await;
            if let Err(error) = followed {
                // The subscriptions would stay silent after an error, so the connection ends.
                self.has_ended = true;
                return Err(error);
            }
        }
        Ok(replies)
    }

    /// Runs UNSUBSCRIBE or PUNSUBSCRIBE. Without `names`, it ends all subscriptions of this kind.
    pub(super) fn unsubscribe(&mut self, names: &[Bytes], kind: SubscriptionKind) -> Vec<Reply> {
        let command = if kind == SubscriptionKind::Pattern { "punsubscribe" } else { "unsubscribe" };
        let names = if names.is_empty() {
            let of_kind = self.subscriptions.iter().filter(|(other_kind, _)| *other_kind == kind);
            of_kind.map(|(_, name)| name.clone()).collect()
        } else {
            names.to_vec()
        };
        if names.is_empty() {
            // There is no subscription to end, but the client still expects one reply.
            return vec![self.confirmation(command, None)];
        }
        let mut replies = Vec::with_capacity(names.len());
        for name in names {
            self.shared.channels.remove(kind, &name, self.id);
            let existed = self.subscriptions.remove(&(kind, name.clone()));
            if existed {
                self.entries_bytes -= entry_bytes(&name);
            }
            replies.push(self.confirmation(command, Some(name)));
        }
        replies
    }

    /// The reply for one channel or pattern, with the number of subscriptions that the session has by then.
    fn confirmation(&self, command: &'static str, name: Option<Bytes>) -> Reply {
        Reply::Push(vec![Reply::text(command), Reply::value(name), Reply::count(self.subscriptions.len())])
    }

    /// The message of `PUBLISH channel payload`. Fails if the token exceeds its rate limit.
    pub(super) fn message_of(
        &self,
        Invocation { namespace, arguments, .. }: &Invocation,
    ) -> Result<Message, Refusal> {
        self.caller().may_call()?;
        Ok(Message::new(namespace, &arguments[0], &arguments[1]))
    }

    /// Delivers messages in order on all nodes. The reply to each message is the number of its receivers.
    pub(super) async fn publish(&self, messages: Vec<Message>) -> Vec<Reply> {
        let count = messages.len();
        match self.shared.ask_all(Request::PublishAll(Messages { messages })).await {
            Ok(answer) => answer.counts.into_iter().map(Reply::count).collect(),
            Err(error) => vec![Refusal::from(error).into(); count],
        }
    }

    /// Runs PUBSUB NUMSUB, NUMPAT or CHANNELS, for the whole cluster.
    pub(super) async fn describe_channels(&self, subcommand: &[u8], arguments: &[Bytes]) -> Outcome {
        self.caller().may_call()?;
        if is(subcommand, "NUMSUB") {
            let mut replies = Vec::new();
            for channel in arguments {
                let count = self.shared.ask_all(Request::Subscribers(channel.clone())).await?.count;
                replies.extend([Reply::Bulk(channel.clone()), Reply::count(count)]);
            }
            return Ok(Reply::Array(replies));
        }
        let is_numpat = is(subcommand, "NUMPAT");
        let request = match arguments {
            [] if is_numpat => Request::Patterns(()),
            [] => Request::Channels("*".into()),
            [pattern] => Request::Channels(pattern.clone()),
            _ => {
                return wrong(format!(
                    "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                    shown(subcommand)
                ));
            }
        };
        // Several nodes may report the same name, which counts once.
        let names = BTreeSet::from_iter(self.shared.ask_all(request).await?.found);
        Ok(if is_numpat {
            Reply::count(names.len())
        } else {
            Reply::Array(names.into_iter().map(Reply::Bulk).collect())
        })
    }
}
