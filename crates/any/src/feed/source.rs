//! Reads the changes after a position: first the rest of the listing, and then the commits of a watch.
//!
//! Invariant: the position that comes with a batch lies right after its last change.

use std::collections::VecDeque;
use std::fmt;

use futures_util::{FutureExt as _, StreamExt as _};
use pentad_core::feeds::{Phase, Record};
use pentad_keyspace::tables::plain_view;
use pentad_keyspace::{
    At, Change, Error, ErrorKind, Event, Items, KeyRange, Result, Row, Scan, Watch, WatchFilter, WatchRequest,
};

use crate::AsyncStore;

/// The limits of a batch. A consumer's transaction for that many changes is an ordinary commit in every place.
const CHANGES_MAX: usize = 10_000;
const BYTES_MAX: usize = 4 << 20;

/// The changes that are being collected for a batch.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) list: Vec<Change>,
    bytes: usize,
    /// Whether further changes were ready.
    pub(super) has_more: bool,
}

fn bytes_of(change: &Change) -> usize {
    let values = change.value.iter().chain(&change.previous);
    change.key.len() + values.map(|value| value.len()).sum::<usize>()
}

impl Changes {
    fn push(&mut self, change: Change) {
        self.bytes += bytes_of(&change);
        self.list.push(change);
    }

    fn is_full(&self) -> bool {
        self.list.len() >= CHANGES_MAX || self.bytes >= BYTES_MAX
    }

    fn has_room_for(&self, changes: &VecDeque<Change>) -> bool {
        self.list.len() + changes.len() <= CHANGES_MAX
            && self.bytes + changes.iter().map(bytes_of).sum::<usize>() <= BYTES_MAX
    }
}

/// The changes of a commit that no batch has had yet.
#[derive(Debug)]
struct Rest {
    sequence: u64,
    /// The number of its earlier changes.
    skipped: u64,
    changes: VecDeque<Change>,
}

/// The changes after a position.
pub(super) struct Source {
    /// The position after the last batch.
    pub(super) position: Record,
    /// The commit that the listing shows, and its remaining rows.
    listing: Option<(u64, Items<Row>)>,
    events: Box<dyn Watch>,
    rest: Option<Rest>,
    /// The error that has ended the watch, after the changes before it.
    failure: Option<Error>,
    /// The commit after the *backlog*, the commits that were there at the open and may have changes.
    backlog_end: u64,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("position", &self.position).finish_non_exhaustive()
    }
}

async fn watch_from(store: &AsyncStore, position: &Record, from: u64) -> Result<Box<dyn Watch>> {
    let filter = WatchFilter::Prefix(position.prefix.clone());
    let request = WatchRequest { filter, from: Some(from), previous: true, skip_lost: false };
    Ok(store.watch_with(request).await?.0.into_stream())
}

impl Source {
    /// `newest` is the last commit of the store.
    pub(super) async fn open(store: &AsyncStore, position: Record, newest: u64) -> Result<Self> {
        let mut range = KeyRange::prefix(&position.prefix);
        let listed = match &position.phase {
            Phase::New => Some(At::NOW),
            Phase::Listing { last } => {
                range.start = std::ops::Bound::Excluded(last.clone());
                Some(At::Commit(position.oldest_needed()))
            }
            Phase::Following { .. } => None,
        };
        let mut listing = None;
        if let Some(at) = listed {
            let view = store.keyspace().view(at).await?;
            let view = plain_view(view, store.keyspace().name(), &range).await?;
            listing = Some((view.sequence(), view.scan(Scan { deadlines: true, ..Scan::new(range) })));
        }
        let from = listing.as_ref().map_or(position.next, |(sequence, _)| sequence + 1);
        let events = watch_from(store, &position, from).await?;
        // A record is younger than its position. So if nothing follows, the commit there has only stored it.
        let backlog_end = if newest > from { newest + 1 } else { from };
        Ok(Self { position, listing, events, rest: None, failure: None, backlog_end })
    }

    /// Whether the watch has yet to pass the commits from before the open.
    pub(super) fn has_backlog(&self) -> bool {
        self.resume_at() < self.backlog_end
    }

    /// The first commit that may have a change that no batch has had.
    pub(super) fn resume_at(&self) -> u64 {
        self.rest.as_ref().map_or_else(|| self.events.resume_at(), |rest| rest.sequence)
    }

    /// Replaces a watch that has failed by a new one at the same commit.
    pub(super) async fn reopen(self, store: &AsyncStore) -> Result<Self> {
        let events = watch_from(store, &self.position, self.resume_at()).await?;
        Ok(Self { events, ..self })
    }

    /// Waits until there are changes to take. Dropping the future loses none.
    pub(super) async fn wait(&mut self) -> Result<()> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        while self.listing.is_none() && self.rest.is_none() {
            let ended = || Error::new(ErrorKind::Closed, "the store can have no further commit");
            if let Event::Commit(commit) = self.events.next().await.ok_or_else(ended)?? {
                self.keep(commit.sequence, commit.changes);
            }
        }
        Ok(())
    }

    /// Keeps the changes of a commit that lie after the position.
    fn keep(&mut self, sequence: u64, changes: Vec<Change>) {
        let skipped = match self.position.phase {
            Phase::Following { skipped } if sequence == self.position.next => skipped,
            _ => 0,
        };
        let mut changes = VecDeque::from(changes);
        changes.drain(..usize::try_from(skipped).unwrap_or(usize::MAX).min(changes.len()));
        self.rest = (!changes.is_empty()).then_some(Rest { sequence, skipped, changes });
    }

    /// Takes the next batch after [`Self::wait`], and moves the position. After an error, or if the future is dropped, the
    /// source has lost rows and must not be used again.
    pub(super) async fn take(&mut self) -> Result<Changes> {
        match self.listing.take() {
            Some((sequence, rows)) => self.take_rows(sequence, rows).await,
            None => Ok(self.take_commits()),
        }
    }

    async fn take_rows(&mut self, sequence: u64, mut rows: Items<Row>) -> Result<Changes> {
        let mut changes = Changes { has_more: true, ..Changes::default() };
        self.position.next = sequence + 1;
        self.position.phase = Phase::Following { skipped: 0 };
        while let Some(row) = rows.next().await {
            let Row { key, value, deadline } = row?;
            changes.push(Change { key: key.clone(), value, deadline, previous: None });
            if changes.is_full() {
                self.position.phase = Phase::Listing { last: key };
                self.listing = Some((sequence, rows));
                break;
            }
        }
        Ok(changes)
    }

    /// Takes whole commits while they are ready and fit. Only a commit that is too large by itself is divided.
    fn take_commits(&mut self) -> Changes {
        let mut changes = Changes::default();
        while let Some(rest) = &mut self.rest {
            if !changes.list.is_empty() && !changes.has_room_for(&rest.changes) {
                break;
            }
            while !changes.is_full()
                && let Some(change) = rest.changes.pop_front()
            {
                changes.push(change);
                rest.skipped += 1;
            }
            if !rest.changes.is_empty() {
                break;
            }
            self.rest = None;
            self.failure = self.wait().now_or_never().and_then(Result::err);
        }
        changes.has_more = self.rest.is_some();
        self.position.phase = Phase::Following { skipped: self.rest.as_ref().map_or(0, |rest| rest.skipped) };
        self.position.next = self.resume_at();
        changes
    }
}
