//! One watch: reads the log, and turns its commits into etcd's events.
//!
//! Invariant: a watch reports every change of its keys from its first revision on, in order, and all changes of
//! a revision together. If the history no longer has them, it fails.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use pentad_keyspace::{self as keyspace, At, Change, Consistency, ErrorKind, KeyRange, Keyspace, Watch};
use pentad_server::Guest;
use tokio::sync::mpsc;
use tonic::Status;

use crate::errors;
use crate::ranges::filter_of;
use crate::revisions::Revisions;
use crate::rows::{row, row_without_value, view_at};
use crate::wire::{Event, KeyValue, WatchCreateRequest, event::EventType, watch_create_request::FilterType};

/// The time for a node to replace its store by a snapshot.
const REOPEN_AFTER: Duration = Duration::from_millis(100);

/// Queues the id of a watch that may have news, at most once.
pub(super) struct Readiness {
    pub(super) id: i64,
    pub(super) is_queued: AtomicBool,
    pub(super) queue: mpsc::UnboundedSender<i64>,
}

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            let _stream_may_have_ended = self.queue.send(self.id);
        }
    }
}

pub(super) struct Watcher {
    pub(super) request: WatchCreateRequest,
    pub(super) readiness: Arc<Readiness>,
    range: KeyRange,
    log: Box<dyn Watch>,
    /// The numbering of the store that `log` reads.
    revisions: Revisions,
    /// An event that was read, but was too new for its reader.
    peeked: Option<keyspace::Event>,
}

impl Watcher {
    /// Opens a watch of `range`. `now` is the current revision.
    pub(super) async fn open(
        caller: &Guest,
        request: WatchCreateRequest,
        range: KeyRange,
        now: i64,
        readiness: Readiness,
    ) -> Result<Self, Status> {
        // A watch of a future revision begins with the next one, and skips the events that are too early.
        // The first revision has no commit.
        let first =
            if (1..=now).contains(&request.start_revision) { request.start_revision } else { now + 1 };
        let revisions = Revisions::of_node(caller);
        let log = open_log(caller, &range, revisions.sequence(first).max(1), &request).await?;
        Ok(Self { request, readiness: Arc::new(readiness), range, log, revisions, peeked: None })
    }

    /// The next revision to report and its events, or none for a progress notification. `None` if the watch
    /// has reported all applied revisions up to `last`.
    pub(super) async fn next(
        &mut self,
        caller: &Guest,
        keys: &dyn Keyspace,
        last: i64,
    ) -> Result<Option<(i64, Vec<Event>)>, Status> {
        while let Some(event) = self.read(caller, last).await? {
            let at = self.revisions.revision(match &event {
                keyspace::Event::Commit(commit) => commit.sequence,
                keyspace::Event::Expired { sequence, .. } => *sequence,
                keyspace::Event::Progress(next) => next.saturating_sub(1),
                keyspace::Event::Lost(_) => return Err(errors::compacted()),
            });
            if at > last {
                self.peeked = Some(event);
                Arc::clone(&self.readiness).wake();
                break;
            }
            let events = match event {
                // An expiry follows its revision, so it also concerns a watch that begins with the next one.
                keyspace::Event::Expired { key, .. } if self.wants(&key, EventType::Delete) => {
                    vec![Event {
                        r#type: EventType::Delete.into(),
                        kv: Some(deleted(key, at)),
                        prev_kv: None,
                    }]
                }
                _ if at < self.request.start_revision => continue,
                keyspace::Event::Commit(commit) => self.events(keys, at, commit.changes).await?,
                keyspace::Event::Progress(_) if self.request.progress_notify => {
                    return Ok(Some((at, Vec::new())));
                }
                _ => continue,
            };
            if !events.is_empty() {
                return Ok(Some((at, events)));
            }
        }
        Ok(None)
    }

    /// Polls the log, and waits while it catches up with the revision `last`.
    async fn poll_log(&mut self, last: i64) -> Poll<Option<keyspace::Result<keyspace::Event>>> {
        let readiness = Arc::clone(&self.readiness).into();
        let last = self.revisions.sequence(last);
        let is_behind = |log: &dyn Watch| log.resume_at() <= last;
        poll_fn(|context| {
            // An idle watch must wake its readiness, and a watch that catches up must wake this task.
            if is_behind(&*self.log) {
                match self.log.poll_next_unpin(context) {
                    Poll::Pending if is_behind(&*self.log) => return Poll::Pending,
                    Poll::Pending => {}
                    event => return Poll::Ready(event),
                }
            }
            Poll::Ready(self.log.poll_next_unpin(&mut Context::from_waker(&readiness)))
        })
        .await
    }

    /// The next event of the log, which is opened again if its store was replaced.
    /// `None` if the watch has read all revisions up to `last`, and has no further event at hand.
    async fn read(&mut self, caller: &Guest, last: i64) -> Result<Option<keyspace::Event>, Status> {
        while self.peeked.is_none() {
            let polled = self.poll_log(last).await;
            let next = self.log.resume_at();
            let start = self.revisions.sequence(self.request.start_revision);
            let can_reopen =
                |kind| kind == ErrorKind::Closed || (kind == ErrorKind::NotRetained && next < start);
            match polled {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(event))) => return Ok(Some(event)),
                Poll::Ready(Some(Err(error))) if !can_reopen(error.kind()) => {
                    return Err(errors::of(error));
                }
                Poll::Ready(_) => {
                    tokio::time::sleep(REOPEN_AFTER).await;
                    self.log = open_log(caller, &self.range, next, &self.request).await?;
                    self.revisions = Revisions::of_node(caller);
                }
            }
        }
        Ok(self.peeked.take())
    }

    fn wants(&self, key: &[u8], kind: EventType) -> bool {
        let refused = match kind {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        self.range.holds(key) && !self.request.filters.contains(&refused.into())
    }

    /// Turns the changes of the revision `at` into the events that this watch reports.
    async fn events(
        &mut self,
        keys: &dyn Keyspace,
        at: i64,
        mut changes: Vec<Change>,
    ) -> Result<Vec<Event>, Status> {
        let kind = |change: &Change| if change.value.is_some() { EventType::Put } else { EventType::Delete };
        changes.retain(|change| self.wants(&change.key, kind(change)));
        let mut events = Vec::with_capacity(changes.len());
        if changes.is_empty() {
            return Ok(events);
        }
        let present = keys.view(At::Now(Consistency::Eventual)).await.map_err(errors::of)?;
        let mut before = None;
        if self.request.prev_kv {
            match view_at(keys, &present, at - 1).await {
                // As in etcd, the events of the compacted revision itself have no previous values.
                Err(status) if errors::is_compacted(&status) => drop(view_at(keys, &present, at).await?),
                view => before = Some(view?),
            }
        }
        for change in changes {
            let r#type = kind(&change).into();
            let Change { key, value, .. } = change;
            let prev_kv = if let Some(before) = &before { row(&**before, &key).await? } else { None };
            let kv = match value {
                None => deleted(key, at),
                Some(value) => {
                    let found = match row_without_value(&*present, &key).await? {
                        Some(unchanged) if unchanged.mod_revision <= at => Some(unchanged),
                        _ => row_without_value(&*view_at(keys, &present, at).await?, &key).await?,
                    };
                    // The same commit may have deleted the key again.
                    let row =
                        found.unwrap_or(KeyValue { create_revision: at, version: 1, ..deleted(key, at) });
                    KeyValue { value, ..row }
                }
            };
            events.push(Event { r#type, kv: Some(kv), prev_kv });
            tokio::task::coop::consume_budget().await;
        }
        Ok(events)
    }
}

/// Opens the log at the commit `from`. Skips pruned commits before the start of the watch.
async fn open_log(
    caller: &Guest,
    range: &KeyRange,
    mut from: u64,
    watch: &WatchCreateRequest,
) -> Result<Box<dyn Watch>, Status> {
    let revisions = Revisions::of_node(caller);
    if revisions.is_lost(watch.start_revision) {
        return Err(errors::compacted());
    }
    let keys = caller.keyspace();
    let start = revisions.sequence(watch.start_revision);
    loop {
        let request =
            keyspace::WatchRequest { filter: filter_of(range), from: Some(from), ..Default::default() };
        let opened = caller.watch_range(request, range.clone(), watch.progress_notify).await;
        let later = start.min(keys.sequence_seen() + 1);
        match opened {
            Err(error) if error.kind() == ErrorKind::NotRetained && from < later => from = later,
            opened => return opened.map_err(errors::of),
        }
    }
}

fn deleted(key: Bytes, at: i64) -> KeyValue {
    KeyValue { key, mod_revision: at, ..KeyValue::default() }
}
