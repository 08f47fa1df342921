//! Keyspace notifications: changes of keys as messages on `__keyspace@DB__:KEY` and `__keyevent@DB__:EVENT`.
//!
//! 1. `Shared::follow_namespaces` keeps one watch on each namespace that has subscribers on this node. It
//!    runs after a subscription to notifications, after a Redis client has created a namespace, and
//!    periodically.
//! 2. One task for each watch reads the commits and the expiries of the namespace, in order.
//! 3. A commit shows which keys have changed, but not by which commands. So the task fetches the commit's
//!    events from the in-memory journal of the node that made the commit.
//! 4. The task delivers the events to the subscribers. A commit that no journal has, such as one from another
//!    protocol than Redis, appears as a `set` or a `del` for each key.
//!
//! Invariant: if a watch cannot report every commit, its subscribers are disconnected.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use pentad_keyspace::tables::plain_watch;
use pentad_keyspace::{Commit, Consistency, Error, ErrorKind, Event, KeyRange, Result, Watch, WatchRequest};
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;

use super::journal::{CommitEvents, EventsQuery};
use crate::peers::Request;
use crate::server::Shared;

/// The pause between two searches for namespaces that other interfaces have created or dropped.
const DISCOVERY_PAUSE: Duration = Duration::from_millis(200);
/// The most commits in one lookup of event names.
const COMMITS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Notifier {
    watches: Mutex<Watches>,
    /// Starts the next round of `Shared::discover_namespaces`. Each search that finds subscribers notifies
    /// it, so the rounds stop after the last subscriber has left.
    has_subscribers: Notify,
}

#[derive(Default)]
struct Watches {
    /// The task that follows each watched namespace.
    tasks: HashMap<String, JoinHandle<()>>,
    /// A sequence from just before the last listing of namespaces. A namespace that the listing lacked has
    /// only later commits, so a new watch need not start earlier.
    listed_after: u64,
}

/// The commit that a watch has delivered last. A large commit arrives in several parts, so it may continue.
#[derive(Default)]
struct LastCommit {
    sequence: u64,
    /// Its events, which the journal may evict before the last part arrives.
    named_events: Option<CommitEvents>,
}

impl Shared {
    /// Keeps the watches current while there are subscribers. Never returns.
    pub(crate) async fn discover_namespaces(self: Arc<Self>) {
        loop {
            self.notifier.has_subscribers.notified().await;
            tokio::time::sleep(DISCOVERY_PAUSE).await;
            if let Err(error) = self.follow_namespaces(Consistency::Eventual).await {
                self.channels.disconnect(None, &error.to_string());
            }
        }
    }

    /// Starts and ends watches, so that they cover the present subscriptions.
    pub(crate) async fn follow_namespaces(self: &Arc<Self>, consistency: Consistency) -> Result<()> {
        let mut watches = self.notifier.watches.lock().await;
        if self.channels.wanted_after(None).is_none() {
            for (_, task) in watches.tasks.drain() {
                task.abort();
            }
            return Ok(());
        }
        self.notifier.has_subscribers.notify_one();
        let trusted = self.gateway.trusted();
        let sequence_before_listing = trusted.keyspace().sequence_seen();
        let mut names = trusted.keyspace().namespaces(consistency).await?.names;
        // The empty name is the main keyspace.
        names.push(String::new());

        // End the watches of the namespaces that were dropped, or have no subscribers any more.
        watches.tasks.retain(|name, task| {
            let exists = names.contains(name);
            if !exists {
                self.channels.disconnect(Some(name), "the namespace was dropped");
            }
            let is_wanted = exists && self.channels.wanted_after(Some(name)).is_some();
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });

        // Start a watch for each namespace that has subscribers and no watch.
        names.retain(|name| !watches.tasks.contains_key(name));
        for name in names {
            let Some(wanted_after) = self.channels.wanted_after(Some(&name)) else { continue };
            let first_sequence = wanted_after.max(watches.listed_after) + 1;
            let request = WatchRequest { from: Some(first_sequence), ..WatchRequest::default() };
            match trusted.watch_in_parts(&name, request).await {
                Ok(watch) => {
                    let watch =
                        plain_watch(watch, &trusted.keyspace_of(&name), KeyRange::ALL, Consistency::Eventual);
                    let task = tokio::spawn(Arc::clone(self).follow(name.clone(), watch));
                    watches.tasks.insert(name, task);
                }
                Err(error) => self.channels.disconnect(Some(&name), &error.to_string()),
            }
        }
        watches.listed_after = sequence_before_listing;
        Ok(())
    }

    /// Delivers the notifications of one namespace until its watch ends, and then disconnects its
    /// subscribers.
    fn follow(self: Arc<Self>, namespace: String, watch: Box<dyn Watch>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut chunks = watch.ready_chunks(COMMITS_MAX);
            let mut last_commit = LastCommit::default();
            let why = loop {
                let Some(events) = chunks.next().await else { break "the node is shutting down".to_owned() };
                if let Err(error) = self.deliver_events(&namespace, events, &mut last_commit).await {
                    break error.to_string();
                }
            };
            // Both steps happen under the lock. So a new subscriber is either disconnected with the others,
            // or finds no task and starts a new watch.
            let mut watches = self.notifier.watches.lock().await;
            watches.tasks.remove(&namespace);
            self.channels.disconnect(Some(&namespace), &why);
        })
    }

    /// Delivers the notifications for a chunk of a watch's events.
    async fn deliver_events(
        self: &Arc<Self>,
        namespace: &str,
        events: Vec<Result<Event>>,
        last_commit: &mut LastCommit,
    ) -> Result<()> {
        let events = events.into_iter().collect::<Result<Vec<_>>>()?;
        let sequence_of =
            |event: &Event| if let Event::Commit(commit) = event { Some(commit.sequence) } else { None };
        let mut sequences: Vec<_> = events.iter().filter_map(sequence_of).collect();
        sequences.dedup();
        sequences.retain(|sequence| *sequence != last_commit.sequence);
        let commits = self.find_events(namespace, sequences).await?;
        for event in &events {
            let (sequence, notifications) = match event {
                Event::Commit(commit) => {
                    let sequence = commit.sequence;
                    let is_first_part = sequence != last_commit.sequence;
                    if is_first_part {
                        let named_events = commits.iter().find(|found| found.sequence == sequence).cloned();
                        *last_commit = LastCommit { sequence, named_events };
                    }
                    (sequence, notifications_of(commit, last_commit.named_events.as_ref(), is_first_part))
                }
                // An expiry has no sequence of its own, and follows the commit `sequence`. With 1 more, it
                // also reaches the subscriptions that began after that commit.
                Event::Expired { key, sequence, .. } => (sequence + 1, vec![(&b"expired"[..], &key[..])]),
                Event::Lost(_) | Event::Progress(_) => continue,
            };
            for (name, key) in notifications {
                self.channels.notify(namespace, sequence, name, key);
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Finds the events of some commits in the journals, first on this node and then on the other nodes.
    async fn find_events(
        self: &Arc<Self>,
        namespace: &str,
        sequences: Vec<u64>,
    ) -> Result<Vec<CommitEvents>> {
        let commit_count = sequences.len();
        let query = EventsQuery { namespace: namespace.to_owned(), sequences };
        let mut answer = self.journal.find(&query).await;
        if answer.commits.len() < commit_count {
            answer.add(self.ask_others(Request::Events(query)).await?);
        }
        // No journal has the commits of other protocols. But if a node has evicted commits or failed to
        // answer, the missing events may be lost.
        if answer.commits.len() < commit_count && answer.is_partial {
            return Err(Error::new(ErrorKind::NotRetained, "the event names of a commit may be lost"));
        }
        Ok(answer.commits)
    }
}

/// The event name and the key of each notification for a commit. A changed key that `named_events` does not
/// mention gets a `set` or a `del`.
///
/// A commit can arrive in several parts. All its recorded events go out with the first part.
fn notifications_of<'c>(
    commit: &'c Commit,
    named_events: Option<&'c CommitEvents>,
    is_first_part: bool,
) -> Vec<(&'c [u8], &'c [u8])> {
    let recorded = || named_events.into_iter().flat_map(CommitEvents::events);
    let recorded_keys: HashSet<_> = recorded().map(|(_, key)| key).collect();
    let unrecorded_changes = commit.changes.iter().filter(|change| !recorded_keys.contains(&change.key[..]));
    let mut events = Vec::new();
    for change in unrecorded_changes {
        let name: &[u8] = if change.value.is_some() { b"set" } else { b"del" };
        events.push((name, &change.key[..]));
    }
    if is_first_part {
        events.extend(recorded());
    }
    events
}
