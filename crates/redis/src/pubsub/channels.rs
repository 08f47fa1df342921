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
        let [channel, payload] = [channel, payload].map(Bytes::copy_from_slice);
        Self { namespace: namespace.to_owned(), channel, payload }
    }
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

pub(crate) struct Channels {
    /// The table of channels, and the table of patterns. No pattern is matched under this lock.
    tables: Mutex<[Table; 2]>,
    gateway: Gateway,
}

impl Channels {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { tables: Mutex::default(), gateway }
    }

    pub(crate) fn add(&self, is_pattern: bool, name: Bytes, connection: u64, subscription: Subscription) {
        locked(&self.tables)[usize::from(is_pattern)]
            .entry(name)
            .or_default()
            .entry(connection)
            .or_insert(subscription);
    }

    pub(crate) fn remove(&self, is_pattern: bool, name: &[u8], connection: u64) {
        let table = &mut locked(&self.tables)[usize::from(is_pattern)];
        if let Some(subscriptions) = table.get_mut(name) {
            subscriptions.remove(&connection);
            if subscriptions.is_empty() {
                table.remove(name);
            }
        }
    }

    /// The subscribed channels or patterns that match `filter`.
    pub(crate) fn list(&self, are_patterns: bool, filter: &[u8]) -> Vec<Bytes> {
        self.select(are_patterns, filter.len(), |name| matches(filter, name))
    }

    /// The channels or patterns that pass a match with a text of `other_bytes`.
    fn select(&self, are_patterns: bool, other_bytes: usize, passes: impl Fn(&Bytes) -> bool) -> Vec<Bytes> {
        let mut names = Vec::from_iter(locked(&self.tables)[usize::from(are_patterns)].keys().cloned());
        matching(names.iter().map(Bytes::len).sum(), other_bytes, || names.retain(passes));
        names
    }

    /// The number of subscribers of a channel, without patterns.
    pub(crate) fn subscribers(&self, channel: &[u8]) -> u64 {
        locked(&self.tables)[0].get(channel).map_or(0, |subscriptions| subscriptions.len() as u64)
    }

    /// Delivers a published message, and returns the number of its receivers.
    pub(crate) fn publish(&self, message: &Message) -> u64 {
        self.deliver(message, &message.channel, u64::MAX)
    }

    /// Delivers both notifications of an event in the commit `sequence`.
    pub(super) fn notify(&self, namespace: &str, sequence: u64, event: &[u8], key: &[u8]) {
        for (start, (end, payload)) in
            channel_starts(Some(namespace)).iter().zip([(key, event), (event, key)])
        {
            self.deliver(&Message::new(namespace, &[start.as_bytes(), end].concat(), payload), key, sequence);
        }
    }

    fn deliver(&self, Message { namespace, channel, payload }: &Message, key: &[u8], sequence: u64) -> u64 {
        let matched = self.select(true, channel.len(), |pattern| matches(pattern, channel));
        let [names, patterns] = &*locked(&self.tables);
        let by_name = names.get(channel).map(|subscriptions| (None, subscriptions));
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
                        mailbox.add(Reply::Push(
                            parts.into_iter().flatten().cloned().map(Reply::Bulk).collect(),
                        ));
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
        about(&locked(&self.tables), namespace).map(|subscription| subscription.after).min()
    }

    /// Disconnects the subscribers to the notifications of a namespace, or all subscribers.
    pub(crate) fn disconnect(&self, namespace: Option<&str>, why: &str) {
        let (tables, close) =
            (locked(&self.tables), |subscription: &Subscription| subscription.mailbox.close(why));
        match namespace {
            Some(_) => about(&tables, namespace).for_each(close),
            None => tables.iter().flat_map(Table::values).flat_map(HashMap::values).for_each(close),
        }
    }
}

fn about<'t>(tables: &'t [Table; 2], namespace: Option<&'t str>) -> impl Iterator<Item = &'t Subscription> {
    tables.iter().zip([false, true]).flat_map(move |(table, is_pattern)| {
        table
            .iter()
            .filter(move |(name, _)| is_about(name, is_pattern, namespace))
            .flat_map(|(_, all)| all.values())
    })
}

/// Whether a channel or a pattern can receive notifications of a namespace, or of any namespace.
pub(crate) fn is_about(name: &[u8], is_pattern: bool, namespace: Option<&str>) -> bool {
    let begins = |start: &[u8]| name.starts_with(start) || (is_pattern && start.starts_with(&prefix(name)));
    begins(b"__key") && channel_starts(namespace).iter().any(|start| begins(start.as_bytes()))
}

fn channel_starts(namespace: Option<&str>) -> [String; 2] {
    let end = namespace.map_or(String::new(), |namespace| format!("{}__:", database_of(namespace)));
    ["__keyspace@", "__keyevent@"].map(|start| [start, &end].concat())
}
