//! `Watcher`: one etcd watch. It reads the log through a watch of the store, and turns the commits into
//! etcd's events.
//!
//! The task of a gRPC stream owns many watchers, and must not wait for an idle one. So they work together in
//! this way:
//!
//! 1. The task calls `Watcher::next` until it returns `None`. Each call returns the events of one revision,
//!    or the next part of a large one.
//! 2. An idle watcher leaves its `Readiness` with the log as the waker.
//! 3. When the log has more, the `Readiness` sends the id of the watch to the task, and step 1 follows again.
//!
//! Each call of `next` has a limit, `last_revision`, which is a revision that the node has applied. A watcher
//! that has not read that far is *behind*, and the call waits for it. Only a watcher that has reached the
//! limit can be idle. The call passes through three layers: `poll_log` polls the store's watch with the right
//! waker, `read` opens that watch again after a harmless end, and `next` filters and converts the events.
//!
//! etcd numbers commits by *revisions*, and the store numbers them by *sequences*. `Revisions` converts
//! between the two. In this file, `Event` is etcd's event, and `keyspace::Event` is the store's.
//!
//! Invariant: a watch reports every change of its keys from its first revision on, once and in order. Nothing
//! comes between the parts of a revision. If the history no longer has a change, the watch fails.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use pentad_keyspace::{
    self as keyspace, At, Change, Consistency, ErrorKind, KeyRange, Keyspace, View, Watch,
};
use pentad_server::Guest;
use tokio::sync::mpsc;
use tonic::Status;

use crate::errors;
use crate::ranges::filter_of;
use crate::revisions::Revisions;
use crate::rows::{row, row_without_value, view_at};
use crate::wire::{Event, KeyValue, WatchCreateRequest, event::EventType, watch_create_request::FilterType};

/// The pause before a watcher opens the log again. It gives the node time to replace its store by a snapshot.
const REOPEN_AFTER: Duration = Duration::from_millis(100);

/// The waker of an idle watch. It queues the id of the watch for the task of the stream.
pub(super) struct Readiness {
    pub(super) id: i64,
    /// Keeps the id from being queued twice. The task clears this flag when it takes the id.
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

/// The events of a revision, or of a part of it. A revision without events is a progress notification.
pub(super) struct Report {
    pub(super) revision: i64,
    pub(super) events: Vec<Event>,
    /// Whether the next report belongs to the same revision.
    pub(super) is_continued: bool,
}

pub(super) struct Watcher {
    pub(super) request: WatchCreateRequest,
    pub(super) readiness: Arc<Readiness>,
    range: KeyRange,
    /// The store's watch. It may report keys outside `range`, because it filters by a key or a prefix.
    log: Box<dyn Watch>,
    /// The numbering of the store that `log` reads.
    revisions: Revisions,
    /// An event that was newer than the limit of a call of `next`. The following call begins with it.
    peeked: Option<keyspace::Event>,
    /// Whether the last report was continued.
    is_within_revision: bool,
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
        // A start revision of 0 means the next revision. A watch of a future revision also reads the log from
        // the next revision on, and skips the events before its start.
        let first_revision =
            if (1..=now).contains(&request.start_revision) { request.start_revision } else { now + 1 };
        let revisions = Revisions::of_node(caller);
        // The revision of the empty store has the sequence 0, but the first commit has the sequence 1.
        let first_sequence = revisions.sequence(first_revision).max(1);
        let log = open_log(caller, &range, first_sequence, &request).await?;
        Ok(Self {
            request,
            readiness: Arc::new(readiness),
            range,
            log,
            revisions,
            peeked: None,
            is_within_revision: false,
        })
    }

    /// The next report, or `None` if the watch has reported all applied revisions up to `last_revision`.
    pub(super) async fn next(
        &mut self,
        caller: &Guest,
        keys: &dyn Keyspace,
        last_revision: i64,
    ) -> Result<Option<Report>, Status> {
        while let Some(event) = self.read(caller, last_revision).await? {
            let sequence = match &event {
                keyspace::Event::Commit(commit) => commit.sequence,
                keyspace::Event::Expired { sequence, .. } => *sequence,
                // A progress event names the first commit that has not been reported.
                keyspace::Event::Progress(next) => next.saturating_sub(1),
                keyspace::Event::Lost(_) => return Err(errors::compacted()),
            };
            let revision = self.revisions.revision(sequence);
            if revision > last_revision {
                // Keep the event, and ask the task for another call.
                self.peeked = Some(event);
                Arc::clone(&self.readiness).wake();
                break;
            }
            // The log passes a commit only with its last part.
            let is_continued =
                matches!(event, keyspace::Event::Commit(_)) && self.log.resume_at() <= sequence;
            let events = match event {
                // An expiry has no commit, and happens after the revision that it carries. So it also
                // concerns a watch that starts at the next revision, and this arm precedes the check of the
                // start.
                keyspace::Event::Expired { key, .. } if self.wants(&key, EventType::Delete) => {
                    vec![Event {
                        r#type: EventType::Delete.into(),
                        kv: Some(deleted_row(key, revision)),
                        prev_kv: None,
                    }]
                }
                _ if revision < self.request.start_revision => continue,
                keyspace::Event::Commit(commit) => self.events(keys, revision, commit.changes).await?,
                keyspace::Event::Progress(_) if self.request.progress_notify && !self.is_within_revision => {
                    return Ok(Some(Report { revision, events: Vec::new(), is_continued }));
                }
                _ => continue,
            };
            // The last part ends its revision, even if the filters leave none of its events.
            if !events.is_empty() || self.is_within_revision {
                self.is_within_revision = is_continued;
                return Ok(Some(Report { revision, events, is_continued }));
            }
        }
        Ok(None)
    }

    /// Polls the log for its next event. This waits only while the log has not reached `last_revision`.
    ///
    /// The future's output is itself a `Poll`. `Pending` means that the watch is idle, and that the log will
    /// wake the `Readiness`. `Ready(None)` means that the log has ended.
    async fn poll_log(&mut self, last_revision: i64) -> Poll<Option<keyspace::Result<keyspace::Event>>> {
        let idle_waker = Arc::clone(&self.readiness).into();
        let last_sequence = self.revisions.sequence(last_revision);
        // `resume_at` is the first commit that the log has not reported yet.
        let is_behind = |log: &dyn Watch| log.resume_at() <= last_sequence;
        poll_fn(|context| {
            // While the log catches up, it must wake this task.
            if is_behind(&*self.log) {
                match self.log.poll_next_unpin(context) {
                    Poll::Pending if is_behind(&*self.log) => return Poll::Pending,
                    // The log has caught up without an event for this watch.
                    Poll::Pending => {}
                    event => return Poll::Ready(event),
                }
            }
            // From here on the log must wake the `Readiness`. This future completes whatever the poll
            // returns.
            Poll::Ready(self.log.poll_next_unpin(&mut Context::from_waker(&idle_waker)))
        })
        .await
    }

    /// The next event of the log. Opens the log again if it has ended in a way that loses no event of this
    /// watch.
    ///
    /// Returns `None` if the watch has read all revisions up to `last_revision`, and no further event is
    /// ready.
    async fn read(&mut self, caller: &Guest, last_revision: i64) -> Result<Option<keyspace::Event>, Status> {
        if let Some(event) = self.peeked.take() {
            return Ok(Some(event));
        }
        loop {
            let polled = self.poll_log(last_revision).await;
            let next_sequence = self.log.resume_at();
            match polled {
                Poll::Pending => return Ok(None),
                Poll::Ready(Some(Ok(event))) => return Ok(Some(event)),
                Poll::Ready(Some(Err(error))) if !self.can_reopen(error.kind(), next_sequence) => {
                    return Err(errors::of(error));
                }
                // A new log would repeat the first parts. The client discards them, and resumes by itself.
                Poll::Ready(Some(Err(_)) | None) if self.is_within_revision => {
                    return Err(errors::of(keyspace::Error::new(ErrorKind::Closed, "the log has ended")));
                }
                Poll::Ready(Some(Err(_)) | None) => {
                    tokio::time::sleep(REOPEN_AFTER).await;
                    self.log = open_log(caller, &self.range, next_sequence, &self.request).await?;
                    self.revisions = Revisions::of_node(caller);
                }
            }
        }
    }

    /// Whether the watch can go on after the log has failed before the commit `next_sequence`.
    fn can_reopen(&self, kind: ErrorKind, next_sequence: u64) -> bool {
        match kind {
            // The node may be replacing its store.
            ErrorKind::Closed => true,
            // Pruned commits do no harm if they precede the start of the watch.
            ErrorKind::NotRetained => next_sequence < self.revisions.sequence(self.request.start_revision),
            _ => false,
        }
    }

    /// Whether `key` is in the range of the watch, and no filter of the request excludes this kind of event.
    fn wants(&self, key: &[u8], kind: EventType) -> bool {
        let excluding_filter = match kind {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        self.range.holds(key) && !self.request.filters.contains(&excluding_filter.into())
    }

    /// Turns changes of one revision into the events that this watch reports.
    async fn events(
        &mut self,
        keys: &dyn Keyspace,
        revision: i64,
        mut changes: Vec<Change>,
    ) -> Result<Vec<Event>, Status> {
        let kind = |change: &Change| if change.value.is_some() { EventType::Put } else { EventType::Delete };
        changes.retain(|change| self.wants(&change.key, kind(change)));
        let mut events = Vec::with_capacity(changes.len());
        if changes.is_empty() {
            return Ok(events);
        }
        let current_view = keys.view(At::Now(Consistency::Eventual)).await.map_err(errors::of)?;
        let previous_view =
            if self.request.prev_kv { view_before(keys, &current_view, revision).await? } else { None };
        for change in changes {
            let r#type = kind(&change).into();
            let Change { key, value, .. } = change;
            let prev_kv = if let Some(view) = &previous_view { row(&**view, &key).await? } else { None };
            let kv = match value {
                None => deleted_row(key, revision),
                Some(value) => {
                    let row = row_of_put(keys, &current_view, key, revision).await?;
                    KeyValue { value, ..row }
                }
            };
            events.push(Event { r#type, kv: Some(kv), prev_kv });
            tokio::task::coop::consume_budget().await;
        }
        Ok(events)
    }
}

/// The view with the previous values for the events of `revision`.
///
/// Returns `None` if the history begins exactly at `revision`. As in etcd, its events then have no previous
/// values. Fails if `revision` itself is compacted.
async fn view_before(
    keys: &dyn Keyspace,
    current_view: &Arc<dyn View>,
    revision: i64,
) -> Result<Option<Arc<dyn View>>, Status> {
    match view_at(keys, current_view, revision - 1).await {
        Ok(view) => Ok(Some(view)),
        Err(status) if errors::is_compacted(&status) => {
            // This view only tests that `revision` itself is not compacted.
            drop(view_at(keys, current_view, revision).await?);
            Ok(None)
        }
        Err(status) => Err(status),
    }
}

/// The row that a put of `key` wrote in `revision`, without its value. The log has the value, but not the
/// create revision, the version or the lease.
async fn row_of_put(
    keys: &dyn Keyspace,
    current_view: &Arc<dyn View>,
    key: Bytes,
    revision: i64,
) -> Result<KeyValue, Status> {
    let found = match row_without_value(&**current_view, &key).await? {
        // The key has not changed since, so no older view is needed.
        Some(unchanged) if unchanged.mod_revision <= revision => Some(unchanged),
        _ => {
            let older_view = view_at(keys, current_view, revision).await?;
            row_without_value(&*older_view, &key).await?
        }
    };
    // If the same commit has deleted the key again, no view has its row. The put then looks like a creation.
    Ok(found.unwrap_or(KeyValue { create_revision: revision, version: 1, ..deleted_row(key, revision) }))
}

/// Opens a watch of the store at the commit with the sequence `from`. If that commit is pruned but precedes
/// the start revision of `watch`, this moves on towards that start.
///
/// For example, a watch starts at the future commit 100, and its log has failed before commit 20, which is
/// pruned now. If the newest commit is 50, the log opens at 51. The watch needs none of the skipped commits.
async fn open_log(
    caller: &Guest,
    range: &KeyRange,
    mut from: u64,
    watch: &WatchCreateRequest,
) -> Result<Box<dyn Watch>, Status> {
    let revisions = Revisions::of_node(caller);
    // A revision from before a restore counts as compacted.
    if revisions.is_lost(watch.start_revision) {
        return Err(errors::compacted());
    }
    let keys = caller.keyspace();
    let start_sequence = revisions.sequence(watch.start_revision);
    loop {
        let request =
            keyspace::WatchRequest { filter: filter_of(range), from: Some(from), ..Default::default() };
        let opened = caller.watch_range(request, range.clone(), watch.progress_notify).await;
        // The store refuses to start a watch beyond its next commit.
        let latest_from = start_sequence.min(keys.sequence_seen() + 1);
        match opened {
            Err(error) if error.kind() == ErrorKind::NotRetained && from < latest_from => from = latest_from,
            opened => return opened.map_err(errors::of),
        }
    }
}

/// The row in the event of a delete, which has only the key and the revision.
fn deleted_row(key: Bytes, revision: i64) -> KeyValue {
    KeyValue { key, mod_revision: revision, ..KeyValue::default() }
}
