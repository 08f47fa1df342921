//! The subscriptions of this node, and the delivery of messages to them.
//!
//! Invariant: each message concerns one key of one namespace, and reaches only tokens that may read that key.
//! For a published message the key is its channel, in the database of its publisher.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use pentad_server::{Gateway, Guest};

use super::mailbox::Mailbox;
use crate::databases::database_of;
use crate::pattern::{matches, matching, prefix};
use crate::reply::Reply;
use crate::server::locked;

/// The memory of a message in one mailbox, without the parts that all receivers share.
const ENVELOPE_BYTES: usize = 5 * size_of::<Reply>();

/// A message on a channel.
#[derive(Clone, prost::Message)]
pub(crate) struct Message {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(bytes = "bytes", tag = "2")]
    channel: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    payload: Bytes,
}

impl Message {
    /// Copies its parts, so that a waiting message holds no buffer of a connection.
    pub(crate) fn new(namespace: &str, channel: &[u8], payload: &[u8]) -> Self {
        Self {
            namespace: namespace.to_owned(),
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
        }
    }
}

/// Whether a subscription names one channel, or a pattern of channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubscriptionKind {
    Channel,
    Pattern,
}

/// The subscription of one connection to one channel or pattern.
pub(crate) struct Subscription {
    pub(crate) caller: Guest,
    pub(crate) mailbox: Arc<Mailbox>,
    /// The last commit before the subscription, if the subscription can receive notifications.
    pub(crate) after: u64,
}

/// Subscriptions by channel or pattern, and by connection id.
type Table = HashMap<Bytes, HashMap<u64, Subscription>>;

#[derive(Default)]
struct Tables {
    channels: Table,
    patterns: Table,
}

impl Tables {
    fn of(&mut self, kind: SubscriptionKind) -> &mut Table {
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
        }
    }

    fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.channels.values().chain(self.patterns.values()).flat_map(HashMap::values)
    }

    /// The subscriptions that can receive notifications of a namespace, or of any namespace.
    fn notified<'t>(&'t self, namespace: Option<&'t str>) -> impl Iterator<Item = &'t Subscription> {
        let tables =
            [(SubscriptionKind::Channel, &self.channels), (SubscriptionKind::Pattern, &self.patterns)];
        tables.into_iter().flat_map(move |(kind, table)| {
            let notified =
                table.iter().filter(move |(name, _)| receives_notifications(name, kind, namespace));
            notified.flat_map(|(_, subscriptions)| subscriptions.values())
        })
    }
}

pub(crate) struct Channels {
    /// No pattern is matched under this lock.
    tables: Mutex<Tables>,
    gateway: Gateway,
}

impl Channels {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { tables: Mutex::default(), gateway }
    }

    pub(crate) fn add(
        &self,
        kind: SubscriptionKind,
        name: Bytes,
        connection: u64,
        subscription: Subscription,
    ) {
        let mut tables = locked(&self.tables);
        let subscriptions = tables.of(kind).entry(name).or_default();
        subscriptions.entry(connection).or_insert(subscription);
    }

    pub(crate) fn remove(&self, kind: SubscriptionKind, name: &[u8], connection: u64) {
        let mut tables = locked(&self.tables);
        let table = tables.of(kind);
        if let Some(subscriptions) = table.get_mut(name) {
            subscriptions.remove(&connection);
            if subscriptions.is_empty() {
                table.remove(name);
            }
        }
    }

    /// The subscribed channels or patterns that match `filter`.
    pub(crate) fn list(&self, kind: SubscriptionKind, filter: &[u8]) -> Vec<Bytes> {
        self.select(kind, filter.len(), |name| matches(filter, name))
    }

    /// The subscribed channels or patterns for which `passes` holds. `passes` matches each name with a text or pattern of
    /// `other_bytes` bytes.
    fn select(
        &self,
        kind: SubscriptionKind,
        other_bytes: usize,
        passes: impl Fn(&Bytes) -> bool,
    ) -> Vec<Bytes> {
        let mut names = Vec::from_iter(locked(&self.tables).of(kind).keys().cloned());
        matching(names.iter().map(Bytes::len).sum(), other_bytes, || names.retain(passes));
        names
    }

    /// The number of subscribers of a channel, without patterns.
    pub(crate) fn subscribers(&self, channel: &[u8]) -> u64 {
        locked(&self.tables).channels.get(channel).map_or(0, |subscriptions| subscriptions.len() as u64)
    }

    /// Delivers a published message, and returns the number of its receivers.
    pub(crate) fn publish(&self, message: &Message) -> u64 {
        self.deliver(message, &message.channel, u64::MAX)
    }

    /// Delivers both notifications of an event in the commit `sequence`.
    pub(super) fn notify(&self, namespace: &str, sequence: u64, event: &[u8], key: &[u8]) {
        let [keyspace, keyevent] = channel_starts(Some(namespace));
        self.deliver(&Message::new(namespace, &[keyspace.as_bytes(), key].concat(), event), key, sequence);
        self.deliver(&Message::new(namespace, &[keyevent.as_bytes(), event].concat(), key), key, sequence);
    }

    /// Delivers a message to the subscriptions that began before the commit `sequence`, if their tokens may read `key`.
    /// Returns the number of receivers.
    fn deliver(&self, message: &Message, key: &[u8], sequence: u64) -> u64 {
        let Message { namespace, channel, payload } = message;
        let matched =
            self.select(SubscriptionKind::Pattern, channel.len(), |pattern| matches(pattern, channel));
        let Tables { channels, patterns } = &*locked(&self.tables);
        let by_name = channels.get(channel).map(|subscriptions| (None, subscriptions));
        let by_pattern = matched.iter().filter_map(|pattern| Some((Some(pattern), patterns.get(pattern)?)));
        let all = by_name.into_iter().chain(by_pattern);
        let count: usize = all.clone().map(|(_, subscriptions)| subscriptions.len()).sum();
        if count == 0 {
            return 0;
        }
        // The budget counts the message until its last receiver has sent it.
        let mut memory = self.gateway.reservation_of_server();
        memory.set(channel.len() + payload.len() + count * ENVELOPE_BYTES);
        let payload = &memory.attach(payload.clone());
        let mut receivers = 0;
        for (pattern, subscriptions) in all {
            let kind = Bytes::from(if pattern.is_some() { "pmessage" } else { "message" });
            let parts = [Some(&kind), pattern, Some(channel), Some(payload)];
            for Subscription { caller, mailbox, .. } in
                subscriptions.values().filter(|it| it.after < sequence)
            {
                match caller.readable_prefix(namespace) {
                    Ok(Some(prefix)) if key.starts_with(&prefix) => {
                        let push = parts.into_iter().flatten().cloned().map(Reply::Bulk).collect();
                        mailbox.add(Reply::Push(push));
                        receivers += 1;
                    }
                    Ok(_) => {}
                    Err(error) => mailbox.close(&error.to_string()),
                }
            }
        }
        receivers
    }

    /// The last commit before the oldest subscription to notifications of a namespace, or of any namespace.
    pub(super) fn wanted_after(&self, namespace: Option<&str>) -> Option<u64> {
        locked(&self.tables).notified(namespace).map(|subscription| subscription.after).min()
    }

    /// Disconnects the subscribers to the notifications of a namespace, or all subscribers.
    pub(crate) fn disconnect(&self, namespace: Option<&str>, why: &str) {
        let tables = locked(&self.tables);
        if namespace.is_some() {
            for subscription in tables.notified(namespace) {
                subscription.mailbox.close(why);
            }
        } else {
            for subscription in tables.subscriptions() {
                subscription.mailbox.close(why);
            }
        }
    }
}

/// Whether a channel or a pattern can receive notifications of a namespace, or of any namespace.
pub(crate) fn receives_notifications(name: &[u8], kind: SubscriptionKind, namespace: Option<&str>) -> bool {
    let is_pattern = kind == SubscriptionKind::Pattern;
    let begins = |start: &[u8]| name.starts_with(start) || (is_pattern && start.starts_with(&prefix(name)));
    begins(b"__key") && channel_starts(namespace).iter().any(|start| begins(start.as_bytes()))
}

/// The prefixes of the two notification channels, such as `__keyspace@0__:` and `__keyevent@0__:`. Without a namespace,
/// the prefixes end at the `@`.
fn channel_starts(namespace: Option<&str>) -> [String; 2] {
    let end = namespace.map_or(String::new(), |namespace| format!("{}__:", database_of(namespace)));
    ["__keyspace@", "__keyevent@"].map(|start| [start, &end].concat())
}
