//! Keyspace notifications: changes of keys as messages on the channels `__keyspace@DB__:KEY` and `__keyevent@DB__:EVENT`.
//!
//! Invariant: a subscriber receives every commit from its first subscription on, in order, also across
//! changes of the leader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use pentad_cluster_backend::Guest;
use pentad_keyspace::{ErrorKind, Event, WatchRequest};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::pattern::matches;
use crate::reply::Reply;
use crate::session::selected;

/// The capacity of a subscriber's message queue.
const WAITING_MAX: usize = 1_024;
/// How long to wait before an interrupted watch resumes.
const PAUSE: Duration = Duration::from_millis(200);

/// Names of channels, and patterns of such names.
#[derive(Debug, Default)]
struct Channels {
    names: Vec<Bytes>,
    patterns: Vec<Bytes>,
}

/// The subscriptions of a connection.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    channels: Arc<Mutex<Channels>>,
    watching: Option<(mpsc::Receiver<Reply>, JoinHandle<()>)>,
}

impl Subscriptions {
    /// The number of subscriptions.
    pub(crate) fn count(&self) -> usize {
        let channels = locked(&self.channels);
        channels.names.len() + channels.patterns.len()
    }

    /// Adds a channel, or a pattern of channels.
    pub(crate) fn add(&mut self, channel: &Bytes, is_pattern: bool, caller: &Guest, namespace: &Arc<str>) {
        self.change(is_pattern, |of| {
            if !of.contains(channel) {
                of.push(channel.clone());
            }
        });
        if self.watching.is_none() {
            let (messages, waiting) = mpsc::channel(WAITING_MAX);
            let watching = watch(caller.clone(), Arc::clone(namespace), Arc::clone(&self.channels), messages);
            self.watching = Some((waiting, tokio::spawn(watching)));
        }
    }

    /// Removes a channel or a pattern.
    pub(crate) fn remove(&mut self, channel: &Bytes, is_pattern: bool) {
        self.change(is_pattern, |of| of.retain(|other| other != channel));
        if self.count() == 0 {
            self.end();
        }
    }

    /// The channels or patterns.
    pub(crate) fn all(&self, are_patterns: bool) -> Vec<Bytes> {
        let channels = locked(&self.channels);
        if are_patterns { channels.patterns.clone() } else { channels.names.clone() }
    }

    fn change(&self, is_pattern: bool, change: impl FnOnce(&mut Vec<Bytes>)) {
        let mut channels = locked(&self.channels);
        change(if is_pattern { &mut channels.patterns } else { &mut channels.names });
    }

    /// The next message; `None` when there cannot be any more. Waits forever without subscriptions.
    pub(crate) async fn next(&mut self) -> Option<Reply> {
        match &mut self.watching {
            Some((waiting, _)) => waiting.recv().await,
            None => std::future::pending().await,
        }
    }

    fn end(&mut self) {
        if let Some((_, watching)) = self.watching.take() {
            watching.abort();
        }
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.end();
    }
}

fn locked(channels: &Mutex<Channels>) -> MutexGuard<'_, Channels> {
    channels.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this name or pattern can refer to a supported channel.
pub(crate) fn is_channel(name: &[u8], is_pattern: bool) -> bool {
    name.starts_with(b"__key") || (is_pattern && matches!(name.first(), Some(b'*' | b'?' | b'[' | b'_')))
}

async fn watch(
    caller: Guest,
    namespace: Arc<str>,
    channels: Arc<Mutex<Channels>>,
    messages: mpsc::Sender<Reply>,
) {
    let database = if namespace.is_empty() { "0" } else { &namespace };
    let mut from = None;
    loop {
        let request = WatchRequest { from, skip_lost: true, ..WatchRequest::default() };
        let mut watching = match async { selected(&caller, &namespace).await?.watch(request).await }.await {
            Ok(watching) => watching,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                tracing::debug!(%error, "a subscription ended");
                return;
            }
            Err(_) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        while let Some(Ok(event)) = watching.next().await {
            let changes = match event {
                Event::Commit(commit) => {
                    let event = |is_put| if is_put { "set" } else { "del" };
                    commit
                        .changes
                        .into_iter()
                        .map(|change| (change.key, event(change.value.is_some())))
                        .collect()
                }
                Event::Expired { key, .. } => vec![(key, "expired")],
                Event::Lost(_) | Event::Progress(_) => continue,
            };
            for (key, event) in changes {
                for message in messages_of(&channels, database, &key, event) {
                    if messages.send(message).await.is_err() {
                        return;
                    }
                }
            }
        }
        from = Some(watching.resume_at());
        tokio::time::sleep(PAUSE).await;
    }
}

/// The messages about one event, one for each matching subscription.
fn messages_of(channels: &Mutex<Channels>, database: &str, key: &Bytes, event: &'static str) -> Vec<Reply> {
    let channel = |kind: &str, end: &[u8]| {
        let mut name = format!("__{kind}@{database}__:").into_bytes();
        name.extend_from_slice(end);
        Bytes::from(name)
    };
    let event = Bytes::from_static(event.as_bytes());
    let notifications = [(channel("keyspace", key), &event), (channel("keyevent", &event), key)];
    let channels = locked(channels);
    let mut messages = Vec::new();
    for (channel, payload) in notifications {
        let message = |kind: &'static str, pattern: Option<&Bytes>| {
            let parts = [Some(&Bytes::from_static(kind.as_bytes())), pattern, Some(&channel), Some(payload)];
            Reply::Push(parts.into_iter().flatten().cloned().map(Reply::Bulk).collect())
        };
        if channels.names.contains(&channel) {
            messages.push(message("message", None));
        }
        let patterns = channels.patterns.iter().filter(|pattern| matches(pattern, &channel));
        messages.extend(patterns.map(|pattern| message("pmessage", Some(pattern))));
    }
    messages
}
