//! The subscriptions of this node, and the delivery of messages to them.
//!
//! Sessions add and remove their subscriptions in `Channels`. Messages come from two sources:
//!
//! - PUBLISH on any node calls `Channels::publish`.
//! - The notifier calls `Channels::notify` for each change of a key. Such a *notification* goes out on the
//!   channels `__keyspace@DB__:KEY` and `__keyevent@DB__:EVENT`.
//!
//! A delivery finds the subscriptions to the channel and to the patterns that match it. It checks the token
//! of each subscriber, and puts the message into the subscriber's *mailbox*, from which its connection sends
//! it.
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

/// The memory of a message in one mailbox: a push reply with up to four parts. All receivers share the bytes
/// of those parts.
const ENVELOPE_BYTES: usize = 5 * size_of::<Reply>();
/// A published message belongs to no commit. With this sequence it is newer than every subscription.
const PUBLISHED_SEQUENCE: u64 = u64::MAX;

#[derive(Clone, prost::Message)]
pub(crate) struct Message {
    /// The database of the publisher, or of the changed key.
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
    /// The subscriber, whose token is checked for each message.
    pub(crate) caller: Guest,
    pub(crate) mailbox: Arc<Mailbox>,
    /// The subscription receives the notifications of the commits after this sequence. It may be 0 for a
    /// channel or pattern that never receives notifications.
    pub(crate) after: u64,
}

/// For each channel or pattern, its subscriptions by the id of their connection.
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

    /// The subscriptions that can receive notifications of `namespace`. `None` means any namespace.
    fn notified_subscriptions<'t>(
        &'t self,
        namespace: Option<&'t str>,
    ) -> impl Iterator<Item = &'t Subscription> {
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
    /// No pattern is matched under this lock, because matching can take long.
    tables: Mutex<Tables>,
    /// Gives access to the server's memory budget.
    gateway: Gateway,
}

impl Channels {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { tables: Mutex::default(), gateway }
    }

    /// Subscribes a connection to the channel or pattern `name`. An existing subscription stays as it is.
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
        self.filter_names(kind, filter.len(), |name| matches(filter, name))
    }

    /// The subscribed channels or patterns for which `is_match` holds. `is_match` compares each name with one
    /// fixed text or pattern, whose length is `operand_bytes`.
    fn filter_names(
        &self,
        kind: SubscriptionKind,
        operand_bytes: usize,
        is_match: impl Fn(&Bytes) -> bool,
    ) -> Vec<Bytes> {
        let mut names = Vec::from_iter(locked(&self.tables).of(kind).keys().cloned());
        let names_bytes = names.iter().map(Bytes::len).sum();
        // The lock is released by now. `matching` keeps long work off the workers of the runtime.
        matching(names_bytes, operand_bytes, || names.retain(is_match));
        names
    }

    /// The number of subscribers of a channel, without patterns.
    pub(crate) fn subscribers(&self, channel: &[u8]) -> u64 {
        locked(&self.tables).channels.get(channel).map_or(0, |subscriptions| subscriptions.len() as u64)
    }

    /// Delivers a published message, and returns the number of its receivers.
    pub(crate) fn publish(&self, message: &Message) -> u64 {
        self.deliver(message, &message.channel, PUBLISHED_SEQUENCE)
    }

    /// Delivers both notifications of an event in the commit `sequence`.
    pub(super) fn notify(&self, namespace: &str, sequence: u64, event: &[u8], key: &[u8]) {
        let [keyspace, keyevent] = notification_prefixes(Some(namespace));
        // The channel names the key, and the payload is the event.
        self.deliver(&Message::new(namespace, &[keyspace.as_bytes(), key].concat(), event), key, sequence);
        // The channel names the event, and the payload is the key.
        self.deliver(&Message::new(namespace, &[keyevent.as_bytes(), event].concat(), key), key, sequence);
    }

    /// Delivers a message to the subscriptions that began before the commit `sequence`, if their tokens may
    /// read `key`. Returns the number of receivers.
    fn deliver(&self, message: &Message, key: &[u8], sequence: u64) -> u64 {
        let Message { namespace, channel, payload } = message;
        let is_match = |pattern: &Bytes| matches(pattern, channel);
        let matching_patterns = self.filter_names(SubscriptionKind::Pattern, channel.len(), is_match);

        // Each group is a pattern and its subscriptions. The group of the channel itself has no pattern.
        let Tables { channels, patterns } = &*locked(&self.tables);
        let channel_group = channels.get(channel).map(|subscriptions| (None, subscriptions));
        let pattern_groups = matching_patterns.iter().filter_map(|pattern| {
            // The last subscriber may have left while the tables were unlocked.
            let subscriptions = patterns.get(pattern)?;
            Some((Some(pattern), subscriptions))
        });
        let groups = channel_group.into_iter().chain(pattern_groups);
        let subscription_count: usize = groups.clone().map(|(_, subscriptions)| subscriptions.len()).sum();
        if subscription_count == 0 {
            return 0;
        }

        // The reservation is tied to the payload, so the budget counts the message until its last receiver
        // has sent it.
        let mut memory = self.gateway.reservation_of_server();
        memory.set(channel.len() + payload.len() + subscription_count * ENVELOPE_BYTES);
        let payload = &memory.attach(payload.clone());

        let mut receivers = 0;
        for (pattern, subscriptions) in groups {
            let kind = Bytes::from(if pattern.is_some() { "pmessage" } else { "message" });
            let parts = [Some(&kind), pattern, Some(channel), Some(payload)];
            for Subscription { caller, mailbox, after } in subscriptions.values() {
                if sequence <= *after {
                    continue;
                }
                match caller.readable_prefix(namespace) {
                    Ok(Some(prefix)) if key.starts_with(&prefix) => {
                        let push = parts.into_iter().flatten().cloned().map(Reply::Bulk).collect();
                        mailbox.add(Reply::Push(push));
                        receivers += 1;
                    }
                    // The token may not read the key.
                    Ok(_) => {}
                    // The token is no longer valid, or cannot be checked.
                    Err(error) => mailbox.close(&error.to_string()),
                }
            }
        }
        receivers
    }

    /// The sequence after which some subscription wants the notifications of `namespace`, or of any namespace
    /// for `None`. Returns `None` if no subscription wants them.
    pub(super) fn wanted_after(&self, namespace: Option<&str>) -> Option<u64> {
        locked(&self.tables).notified_subscriptions(namespace).map(|subscription| subscription.after).min()
    }

    /// Disconnects the subscribers to the notifications of `namespace`. With `None` it disconnects every
    /// subscriber, even those of ordinary channels.
    pub(crate) fn disconnect(&self, namespace: Option<&str>, why: &str) {
        let tables = locked(&self.tables);
        if namespace.is_some() {
            for subscription in tables.notified_subscriptions(namespace) {
                subscription.mailbox.close(why);
            }
        } else {
            for subscription in tables.subscriptions() {
                subscription.mailbox.close(why);
            }
        }
    }
}

/// Whether the channel or pattern `name` can receive notifications of `namespace`. `None` means any
/// namespace.
///
/// For a pattern, only its literal prefix is compared. So `*` and `__keys*` both count.
pub(crate) fn receives_notifications(name: &[u8], kind: SubscriptionKind, namespace: Option<&str>) -> bool {
    let is_pattern = kind == SubscriptionKind::Pattern;
    let may_begin_with =
        |start: &[u8]| name.starts_with(start) || (is_pattern && start.starts_with(&prefix(name)));
    // This cheap test rules out most names before the two prefixes are built.
    if !may_begin_with(b"__key") {
        return false;
    }
    notification_prefixes(namespace).iter().any(|start| may_begin_with(start.as_bytes()))
}

/// The prefixes of the two notification channels, such as `__keyspace@0__:` and `__keyevent@0__:`. Without a
/// namespace, the prefixes end at the `@`.
fn notification_prefixes(namespace: Option<&str>) -> [String; 2] {
    let end = namespace.map_or(String::new(), |namespace| format!("{}__:", database_of(namespace)));
    ["__keyspace@", "__keyevent@"].map(|start| [start, &end].concat())
}
