//! `Watcher`: one etcd watch. It filters the events that its `Cursor` reads, and turns them into etcd's.
//!
//! In this file, `Event` is etcd's event, and `keyspace::Event` is the store's.
//!
//! Invariant: a watch reports every change of its keys from its first revision on, once and in order. Nothing
//! comes between the parts of a revision. If the history no longer has a change, the watch fails.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{self as keyspace, At, Change, Consistency, ErrorKind, KeyRange, Keyspace, View};
use pentad_server::Guest;
use tonic::Status;

use super::cursor::{Cursor, LogEvent, Readiness, Step};
use crate::errors;
use crate::rows::{row, row_without_value, view_at};
use crate::wire::{Event, KeyValue, WatchCreateRequest, event::EventType, watch_create_request::FilterType};

/// The events of a revision, or of a part of it. A revision without events is a progress notification.
pub(super) struct Report {
    pub(super) revision: i64,
    pub(super) events: Vec<Event>,
    /// Whether the next report belongs to the same revision.
    pub(super) is_continued: bool,
}

pub(super) struct Watcher {
    pub(super) request: WatchCreateRequest,
    pub(super) cursor: Cursor,
    range: KeyRange,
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
        let cursor = Cursor::open(caller, &request, &range, now, readiness).await?;
        Ok(Self { request, cursor, range, is_within_revision: false })
    }

    /// The next report, or `None` if the watch has reported all applied revisions up to `last_revision`.
    pub(super) async fn next(
        &mut self,
        caller: &Guest,
        keys: &dyn Keyspace,
        last_revision: i64,
    ) -> Result<Option<Report>, Status> {
        loop {
            match self.cursor.read(last_revision).await? {
                Step::Event(event) => {
                    if let Some(report) = self.report_of(keys, event).await? {
                        self.is_within_revision = report.is_continued;
                        return Ok(Some(report));
                    }
                }
                Step::Idle => return Ok(None),
                // A new log would repeat the first parts. The client discards them, and resumes by itself.
                Step::Interrupted if self.is_within_revision => {
                    return Err(errors::of(keyspace::Error::new(ErrorKind::Closed, "the log has ended")));
                }
                Step::Interrupted => self.cursor.reopen(caller, &self.request, &self.range).await?,
            }
        }
    }

    /// The report for an event of the store; `None` if the client wants none.
    async fn report_of(&mut self, keys: &dyn Keyspace, event: LogEvent) -> Result<Option<Report>, Status> {
        let LogEvent { revision, event, is_continued } = event;
        let report = |events| Report { revision, events, is_continued };
        Ok(match event {
            // An expiry has no commit, and happens after the revision that it carries. So it also concerns a
            // watch that starts at the next revision, and this arm precedes the check of the start.
            keyspace::Event::Expired { key, .. } if self.wants(&key, EventType::Delete) => {
                let kv = Some(deleted_row(key, revision));
                Some(report(vec![Event { r#type: EventType::Delete.into(), kv, prev_kv: None }]))
            }
            _ if revision < self.request.start_revision => None,
            keyspace::Event::Commit(commit) => {
                let events = self.events(keys, revision, commit.changes).await?;
                // The last part ends its revision, even if the filters leave none of its events.
                (!events.is_empty() || self.is_within_revision).then(|| report(events))
            }
            keyspace::Event::Progress(_) if self.request.progress_notify && !self.is_within_revision => {
                Some(report(Vec::new()))
            }
            _ => None,
        })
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

/// The row in the event of a delete, which has only the key and the revision.
fn deleted_row(key: Bytes, revision: i64) -> KeyValue {
    KeyValue { key, mod_revision: revision, ..KeyValue::default() }
}
