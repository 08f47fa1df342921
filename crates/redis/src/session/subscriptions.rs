//! The commands on channels: SUBSCRIBE, PUBLISH, PUBSUB and their variants.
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
use crate::pubsub::{Message, Subscription, is_about};
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

impl Session {
    pub(super) async fn subscribe(&mut self, names: &[Bytes], are_patterns: bool) -> Result<Vec<Reply>> {
        self.caller().may_call()?;
        let notifies = names.iter().any(|name| is_about(name, are_patterns, None));
        let after =
            if notifies { self.caller().view(Consistency::Linearizable).await?.sequence() } else { 0 };
        let mut replies = Vec::with_capacity(names.len());
        for name in names {
            let name = Bytes::copy_from_slice(name);
            let subscription =
                Subscription { caller: self.caller().clone(), mailbox: Arc::clone(&self.mailbox), after };
            self.shared.channels.add(are_patterns, name.clone(), self.id, subscription);
            let is_new = self.subscriptions.insert((are_patterns, name.clone()));
            if is_new {
                self.entries_bytes += entry_bytes(&name);
            }
            replies
                .push(self.confirmation(if are_patterns { "psubscribe" } else { "subscribe" }, Some(name)));
        }
        if notifies {
            // The subscriptions would stay silent after an error, so the connection ends with it.
            self.shared
                .follow_namespaces(Consistency::Eventual)
                .await
                .inspect_err(|_| self.has_ended = true)?;
        }
        Ok(replies)
    }

    pub(super) fn unsubscribe(&mut self, names: &[Bytes], are_patterns: bool) -> Vec<Reply> {
        let kind = if are_patterns { "punsubscribe" } else { "unsubscribe" };
        let all = self.subscriptions.iter().filter(|(is_pattern, _)| *is_pattern == are_patterns);
        let names =
            if names.is_empty() { all.map(|(_, name)| name.clone()).collect() } else { names.to_vec() };
        if names.is_empty() {
            return vec![self.confirmation(kind, None)];
        }
        let remove = |name: Bytes| {
            self.shared.channels.remove(are_patterns, &name, self.id);
            let existed = self.subscriptions.remove(&(are_patterns, name.clone()));
            if existed {
                self.entries_bytes -= entry_bytes(&name);
            }
            self.confirmation(kind, Some(name))
        };
        names.into_iter().map(remove).collect()
    }

    fn confirmation(&self, kind: &'static str, name: Option<Bytes>) -> Reply {
        Reply::Push(vec![Reply::text(kind), Reply::value(name), Reply::count(self.subscriptions.len())])
    }

    /// The message of a PUBLISH.
    pub(super) fn message(
        &self,
        Invocation { namespace, arguments, .. }: &Invocation,
    ) -> Result<Message, Refusal> {
        self.caller().may_call()?;
        Ok(Message::new(namespace, &arguments[0], &arguments[1]))
    }

    /// Delivers messages in order, and returns the reply to each.
    pub(super) async fn publish(&self, messages: Vec<Message>) -> Vec<Reply> {
        let count = messages.len();
        match self.shared.ask_all(Request::PublishAll(Messages { messages })).await {
            Ok(answer) => answer.counts.into_iter().map(Reply::count).collect(),
            Err(error) => vec![Refusal::from(error).into(); count],
        }
    }

    /// PUBSUB, for the whole cluster.
    pub(super) async fn describe_channels(&self, verb: &[u8], arguments: &[Bytes]) -> Outcome {
        self.caller().may_call()?;
        if is(verb, "NUMSUB") {
            let mut replies = Vec::new();
            for channel in arguments {
                let count = self.shared.ask_all(Request::Subscribers(channel.clone())).await?.count;
                replies.extend([Reply::Bulk(channel.clone()), Reply::count(count)]);
            }
            return Ok(Reply::Array(replies));
        }
        let counts = is(verb, "NUMPAT");
        let request = match arguments {
            [] if counts => Request::Patterns(()),
            [] => Request::Channels("*".into()),
            [pattern] => Request::Channels(pattern.clone()),
            _ => {
                return wrong(format!(
                    "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                    shown(verb)
                ));
            }
        };
        let names = BTreeSet::from_iter(self.shared.ask_all(request).await?.found);
        Ok(if counts {
            Reply::count(names.len())
        } else {
            Reply::Array(names.into_iter().map(Reply::Bulk).collect())
        })
    }
}
