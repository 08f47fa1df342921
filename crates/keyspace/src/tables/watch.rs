//! `PlainWatch`: a watch of a plain range, which leaves out the rows of tables.
//!
//! A table may be created at any time. So if an event has a key that could be the row of an unknown table, the
//! watch holds the event back, and lists the tables again. That list serves all commits up to its own. Keys
//! without a NUL never cause a read.
//!
//! Invariant: a table's definition is no newer than its first row, so a list that is as new as an event decides it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _};

use super::CATALOG;
use super::list::{Tables, is_plain, start_of};
use crate::{Consistency, ErrorKind, Event, KeyRange, Keyspace, Result, Watch};

/// Takes the rows of tables out of `events`, a watch of `range` in `keyspace`. A read with `consistency` must see
/// each commit that the watch has reported.
pub fn plain_watch(
    events: Box<dyn Watch>,
    keyspace: &Arc<dyn Keyspace>,
    range: KeyRange,
    consistency: Consistency,
) -> Box<dyn Watch> {
    if !is_plain(&range) || keyspace.name() == CATALOG {
        return events;
    }
    Box::new(PlainWatch {
        events,
        keyspace: Arc::clone(keyspace),
        range,
        consistency,
        tables: Tables::default(),
        listed_at: 0,
        held: None,
        listing: None,
        last_reported: 0,
        has_failed: false,
    })
}

struct PlainWatch {
    events: Box<dyn Watch>,
    keyspace: Arc<dyn Keyspace>,
    range: KeyRange,
    consistency: Consistency,
    tables: Tables,
    /// `tables` has all tables of this commit.
    listed_at: u64,
    /// The event that waits for a newer list, and its commit.
    held: Option<(Event, u64)>,
    listing: Option<BoxFuture<'static, Result<(u64, Tables)>>>,
    /// The last commit that was reported, perhaps only in part.
    last_reported: u64,
    /// Whether the stream has returned its last item, an error.
    has_failed: bool,
}

impl PlainWatch {
    /// The commit of `event`, if the event has a key that the present list cannot decide.
    fn undecided_at(&self, event: &Event) -> Option<u64> {
        let may_be_row = |key: &Bytes| start_of(key).is_some() && !self.tables.has_row(key);
        let (sequence, has_doubt) = match event {
            Event::Commit(commit) => {
                (commit.sequence, commit.changes.iter().any(|change| may_be_row(&change.key)))
            }
            Event::Expired { key, sequence, .. } => (*sequence, may_be_row(key)),
            Event::Lost(_) | Event::Progress(_) => return None,
        };
        (has_doubt && sequence > self.listed_at).then_some(sequence)
    }

    /// Lists the tables, at the commit `sequence` or a later one.
    fn list(&self, sequence: u64) -> BoxFuture<'static, Result<(u64, Tables)>> {
        let keyspace = Arc::clone(&self.keyspace);
        let range = self.range.clone();
        let consistency = self.consistency;
        Box::pin(async move {
            let Some(catalog) = keyspace.find_namespace(CATALOG, consistency).await? else {
                return Ok((sequence, Tables::default()));
            };
            Tables::listed_now(&*catalog, keyspace.name(), &range, consistency).await
        })
    }

    /// `event` without rows; `None` if nothing is left to report.
    fn without_rows(&mut self, mut event: Event) -> Option<Event> {
        match &mut event {
            Event::Commit(commit) => {
                let changes_before = commit.changes.len();
                commit.changes.retain(|change| !self.tables.has_row(&change.key));
                let had_only_rows = commit.changes.is_empty() && changes_before > 0;
                // A server reads a large commit in parts. Once it has one part, it waits for the last.
                if had_only_rows && commit.sequence != self.last_reported {
                    return None;
                }
                self.last_reported = commit.sequence;
            }
            Event::Expired { key, .. } if self.tables.has_row(key) => return None,
            Event::Expired { .. } | Event::Lost(_) | Event::Progress(_) => {}
        }
        Some(event)
    }

    /// The next event of the store, once `tables` decides all its keys.
    fn poll_decided(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        loop {
            if let Some((_, sequence)) = self.held {
                let mut listing = self.listing.take().unwrap_or_else(|| self.list(sequence));
                let Poll::Ready(listed) = listing.poll_unpin(context) else {
                    self.listing = Some(listing);
                    return Poll::Pending;
                };
                // The event stays held after an error. The next poll tries again if the store was unavailable.
                (self.listed_at, self.tables) =
                    listed.inspect_err(|error| self.has_failed = error.kind() != ErrorKind::Unavailable)?;
                return Poll::Ready(self.held.take().map(|(event, _)| Ok(event)));
            }
            match ready!(self.events.poll_next_unpin(context)) {
                Some(Ok(event)) if let Some(sequence) = self.undecided_at(&event) => {
                    self.held = Some((event, sequence));
                }
                item => return Poll::Ready(item),
            }
        }
    }
}

impl Stream for PlainWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.has_failed {
            let Some(event) = ready!(self.poll_decided(context)?) else { break };
            if let Some(event) = self.without_rows(event) {
                return Poll::Ready(Some(Ok(event)));
            }
        }
        Poll::Ready(None)
    }
}

impl Watch for PlainWatch {
    fn resume_at(&self) -> u64 {
        match &self.held {
            Some((Event::Commit(commit), _)) => commit.sequence,
            _ => self.events.resume_at(),
        }
    }

    fn is_far_behind(&mut self) -> bool {
        self.events.is_far_behind()
    }
}
