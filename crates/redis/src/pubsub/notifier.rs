//! Keyspace notifications: changes of keys as messages on `__keyspace@DB__:KEY` and `__keyevent@DB__:EVENT`.
//!
//! A node watches each namespace that has subscribers, once. The watch gives the order, and the journal of the
//! writing node gives the event names. A commit without a record comes from another interface.
//!
//! Invariant: if a watch cannot report every commit, its subscribers are disconnected.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use pentad_keyspace::{Commit, Consistency, Error, ErrorKind, Event, Result, Watch, WatchRequest};
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;

use super::journal::{EventsQuery, Record};
use crate::peers::Request;
use crate::server::Shared;

/// The pause between two searches for namespaces that other interfaces have created or dropped.
const DISCOVERY_PAUSE: Duration = Duration::from_millis(200);
/// The most commits in one lookup of event names.
const COMMITS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Notifier {
    watches: Mutex<Watches>,
    has_subscribers: Notify,
}

#[derive(Default)]
struct Watches {
    /// The task that follows each watched namespace.
    tasks: HashMap<String, JoinHandle<()>>,
    /// A commit from before the last listing of namespaces. A namespace that was not listed has only later commits.
    listed_after: u64,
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
        let sequence = trusted.keyspace().sequence_seen();
        let mut names = trusted.keyspace().namespaces(consistency).await?.names;
        names.push(String::new());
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
        names.retain(|name| !watches.tasks.contains_key(name));
        for name in names {
            let Some(after) = self.channels.wanted_after(Some(&name)) else { continue };
            let request =
                WatchRequest { from: Some(after.max(watches.listed_after) + 1), ..WatchRequest::default() };
            match trusted.keyspace_of(&name).watch(request).await {
                Ok(watch) => {
                    let task = tokio::spawn(Arc::clone(self).follow(name.clone(), watch));
                    watches.tasks.insert(name, task);
                }
                Err(error) => self.channels.disconnect(Some(&name), &error.to_string()),
            }
        }
        watches.listed_after = sequence;
        Ok(())
    }

    /// Delivers the notifications of one namespace until its watch ends, and then disconnects its subscribers.
    fn follow(self: Arc<Self>, namespace: String, watch: Box<dyn Watch>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut chunks = watch.ready_chunks(COMMITS_MAX);
            let mut reported = 0;
            let why = loop {
                let Some(events) = chunks.next().await else { break "the node is shutting down".to_owned() };
                if let Err(error) = self.report(&namespace, events, &mut reported).await {
                    break error.to_string();
                }
            };
            // Under the lock, so that a new subscriber is disconnected too, or starts a new watch.
            let mut watches = self.notifier.watches.lock().await;
            watches.tasks.remove(&namespace);
            self.channels.disconnect(Some(&namespace), &why);
        })
    }

    /// Delivers the notifications of some events. `reported` is the last commit so far.
    async fn report(
        self: &Arc<Self>,
        namespace: &str,
        events: Vec<Result<Event>>,
        reported: &mut u64,
    ) -> Result<()> {
        let events = events.into_iter().collect::<Result<Vec<_>>>()?;
        let sequence_of =
            |event: &Event| if let Event::Commit(commit) = event { Some(commit.sequence) } else { None };
        let records = self.records(namespace, events.iter().filter_map(sequence_of).collect()).await?;
        for event in &events {
            let (sequence, notifications) = match event {
                Event::Commit(commit) => {
                    let is_first_part = std::mem::replace(reported, commit.sequence) != commit.sequence;
                    let record = records.iter().find(|record| record.sequence == commit.sequence);
                    (commit.sequence, notifications(commit, record, is_first_part))
                }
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

    /// Finds the journal records of some commits, first on this node and then on the other nodes.
    async fn records(self: &Arc<Self>, namespace: &str, sequences: Vec<u64>) -> Result<Vec<Record>> {
        let count = sequences.len();
        let query = EventsQuery { namespace: namespace.to_owned(), sequences };
        let mut answer = self.journal.find(&query).await;
        if answer.records.len() < count {
            answer.add(self.ask_others(Request::Events(query)).await?);
        }
        if answer.records.len() < count && answer.is_partial {
            return Err(Error::new(ErrorKind::NotRetained, "the event names of a commit may be lost"));
        }
        Ok(answer.records)
    }
}

/// The name and the key of each event. A change without a recorded event is a `set` or a `del`.
///
/// A commit can arrive in several parts. All its recorded events go out with the first part.
fn notifications<'c>(
    commit: &'c Commit,
    record: Option<&'c Record>,
    is_first_part: bool,
) -> Vec<(&'c [u8], &'c [u8])> {
    let recorded = || record.into_iter().flat_map(Record::events);
    let named: HashSet<_> = recorded().map(|(_, key)| key).collect();
    let unnamed = commit.changes.iter().filter(|change| !named.contains(&change.key[..]));
    let mut events = Vec::new();
    for change in unnamed {
        let name: &[u8] = if change.value.is_some() { b"set" } else { b"del" };
        events.push((name, &change.key[..]));
    }
    if is_first_part {
        events.extend(recorded());
    }
    events
}
