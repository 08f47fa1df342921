//! `SnapshotWatch`: a watch that continues a snapshot, and reports every expiry since that snapshot.
//!
//! A program keeps a copy of some keys by reading a snapshot and then applying the events of a watch. But an
//! expiry is not in the log: a store reports it only to the watches that are open at that moment. So the
//! store's watch misses the expiries before its start, and while it has no connection. This wrapper adds
//! them:
//!
//! 1. It keeps the deadlines of the watched keys, first from the snapshot and then from the events.
//! 2. It reads the store's newest sequence and time (`ReadingTime`). It does so at the start, and after
//!    progress reports, because a client sends a progress report after each new connection.
//! 3. It waits until the store's watch has reported the commit with that sequence (`CatchingUp`). Each
//!    remaining deadline up to that time has then passed, and becomes an `Event::Expired`.
//! 4. It passes the events of the store on (`Following`), until the next progress report leads to step 2.
//!
//! Invariant: `deadlines` has the expiring keys of a copy that began with the snapshot and has applied all
//! events.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use pentad_core::WatchFilter;

use super::deadlines::Deadlines;
use crate::error::{ErrorKind, Result};
use crate::keyspace::{At, Keyspace};
use crate::range::KeyRange;
use crate::view::{Scan, View};
use crate::watch::{Event, Watch, WatchRequest};

pub(super) struct SnapshotWatch {
    keyspace: Arc<dyn Keyspace>,
    /// The store's watch.
    events: Box<dyn Watch>,
    deadlines: Deadlines,
    /// Whether the store has pruned commits before this watch could report them. `deadlines` then has only
    /// the keys of later commits.
    has_lost_commits: bool,
    /// Whether a progress report has arrived since the last read of the time.
    needs_time: bool,
    state: State,
}

enum State {
    /// No missed expiry is known.
    Following,
    /// The future of `read_time`, which returns the next state.
    ReadingTime(BoxFuture<'static, Result<State>>),
    /// The store had this time while this commit was its newest one.
    CatchingUp { sequence: u64, time: u64 },
    /// The stream has returned its last item, an error.
    Failed,
}

/// Reads the store's newest sequence and its time, and returns the state in which the watch goes on.
async fn read_time(keyspace: Arc<dyn Keyspace>) -> Result<State> {
    match keyspace.view(At::NOW).await {
        Ok(view) => Ok(State::CatchingUp { sequence: view.sequence(), time: view.time() }),
        // The namespace was dropped. The store's watch reports that itself, after the last changes.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(State::Following),
        Err(error) => Err(error),
    }
}

impl SnapshotWatch {
    /// Opens the store's watch for `request`, and reads the deadlines of the watched keys from `snapshot`.
    pub(super) async fn open(
        keyspace: &Arc<dyn Keyspace>,
        request: WatchRequest,
        snapshot: &dyn View,
    ) -> Result<Self> {
        let range = match &request.filter {
            WatchFilter::All => KeyRange::ALL,
            WatchFilter::Key(key) => KeyRange::only(key.clone()),
            WatchFilter::Prefix(prefix) => KeyRange::prefix(prefix.clone()),
        };
        let scan = Scan { deadlines: true, ..Scan::keys(range) };
        let events = keyspace.watch(request).await?;
        let mut deadlines = Deadlines::default();
        if let Some(snapshot) = snapshot.namespace(keyspace.name()).await? {
            let mut rows = snapshot.scan(scan);
            while let Some(row) = rows.try_next().await? {
                deadlines.set(&row.key, row.deadline);
            }
        }
        // The store's watch is open by now, so it reports the expiries after this time.
        let state = read_time(Arc::clone(keyspace)).await?;
        Ok(Self {
            keyspace: Arc::clone(keyspace),
            events,
            deadlines,
            has_lost_commits: false,
            needs_time: false,
            state,
        })
    }

    /// The next expiry that the store's watch has missed. There is one only in the state `CatchingUp`, after
    /// the store's watch has reported the commit of that state. When none is left, the state becomes
    /// `Following`.
    fn pop_missed_expiry(&mut self) -> Option<Event> {
        let State::CatchingUp { sequence, time } = self.state else { return None };
        let next_sequence = self.events.resume_at();
        if next_sequence <= sequence {
            // An unreported commit may have renewed a key.
            return None;
        }
        let Some((deadline, key)) = self.deadlines.pop_due(time) else {
            self.state = State::Following;
            return None;
        };
        Some(Event::Expired { key, deadline, sequence: next_sequence - 1 })
    }

    /// Updates the deadlines by an event of the store, and returns whether the caller should get the event.
    /// The caller gets every event, except the expiry of a key that its copy does not have, for example
    /// because this wrapper has already reported that expiry.
    fn apply(&mut self, event: &Event) -> bool {
        match event {
            Event::Commit(commit) => {
                for change in &commit.changes {
                    self.deadlines.set(&change.key, change.deadline);
                }
            }
            Event::Expired { key, .. } => {
                let had_deadline = self.deadlines.remove(key);
                return had_deadline || self.has_lost_commits;
            }
            Event::Lost(_) => {
                self.deadlines = Deadlines::default();
                self.has_lost_commits = true;
            }
            Event::Progress(_) => self.needs_time = true,
        }
        true
    }
}

impl Stream for SnapshotWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Without any deadline, no expiry can have been missed.
        let should_read_time =
            self.needs_time && matches!(self.state, State::Following) && self.deadlines.first().is_some();
        if should_read_time {
            self.needs_time = false;
            self.state = State::ReadingTime(read_time(Arc::clone(&self.keyspace)).boxed());
        }
        match &mut self.state {
            State::Following | State::CatchingUp { .. } => {}
            State::Failed => return Poll::Ready(None),
            State::ReadingTime(reading) => match ready!(reading.poll_unpin(context)) {
                Ok(state) => self.state = state,
                // A watch outlasts an election. The next progress report repeats the read.
                Err(error) if error.kind() == ErrorKind::Unavailable => self.state = State::Following,
                Err(error) => {
                    self.state = State::Failed;
                    return Poll::Ready(Some(Err(error)));
                }
            },
        }
        loop {
            if let Some(expiry) = self.pop_missed_expiry() {
                return Poll::Ready(Some(Ok(expiry)));
            }
            match self.events.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(event))) => {
                    let should_report = self.apply(&event);
                    if should_report {
                        return Poll::Ready(Some(Ok(event)));
                    }
                }
                Poll::Ready(Some(Err(error))) => {
                    // Only the watch of a bucket goes on after an error, and only after this kind.
                    if error.kind() != ErrorKind::Unavailable {
                        self.state = State::Failed;
                    }
                    return Poll::Ready(Some(Err(error)));
                }
                // The store's watch is idle or has ended. But this poll may have moved it past commits of
                // other keys, so that it has caught up now.
                no_event => {
                    return match self.pop_missed_expiry() {
                        Some(expiry) => Poll::Ready(Some(Ok(expiry))),
                        None => no_event,
                    };
                }
            }
        }
    }
}

impl Watch for SnapshotWatch {
    fn resume_at(&self) -> u64 {
        self.events.resume_at()
    }
}
