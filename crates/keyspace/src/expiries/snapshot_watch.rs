//! `SnapshotWatch`: a watch that also reports the expiries before its start, and while it had no connection.
//!
//! It keeps the deadlines of its keys. It reads the sequence and the time of the store when it starts, and after each
//! progress report. A client reports progress after each new connection too. Once the watch has reported that commit,
//! the deadlines up to that time have passed.
//!
//! Invariant: `deadlines` has the expiring keys of a copy that began with the snapshot and has applied all events.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};

use super::deadlines::Deadlines;
use crate::error::{ErrorKind, Result};
use crate::keyspace::{At, Keyspace};
use crate::view::{Scan, View};
use crate::watch::{Event, Watch, WatchRequest};

pub(super) struct SnapshotWatch {
    keyspace: Arc<dyn Keyspace>,
    events: Box<dyn Watch>,
    deadlines: Deadlines,
    /// After a loss, `deadlines` has only the keys of later commits.
    has_lost_commits: bool,
    /// Whether a progress report has arrived since the last read of the time.
    needs_time: bool,
    state: State,
}

enum State {
    Following,
    ReadingTime(BoxFuture<'static, Result<State>>),
    /// The store had this time while this commit was its newest one.
    CatchingUp {
        sequence: u64,
        time: u64,
    },
    Failed,
}

async fn read_time(keyspace: Arc<dyn Keyspace>) -> Result<State> {
    match keyspace.view(At::NOW).await {
        Ok(view) => Ok(State::CatchingUp { sequence: view.sequence(), time: view.time() }),
        // The store's watch reports the drop of the namespace, after the last changes.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(State::Following),
        Err(error) => Err(error),
    }
}

impl SnapshotWatch {
    pub(super) async fn open(
        keyspace: &Arc<dyn Keyspace>,
        request: WatchRequest,
        snapshot: &dyn View,
    ) -> Result<Self> {
        let scan = Scan { deadlines: true, ..Scan::keys(request.filter.range()) };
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

    /// The next expiry that the store's watch has missed, once that watch has reported the commit of `CatchingUp`.
    fn pop_missed_expiry(&mut self) -> Option<Event> {
        let State::CatchingUp { sequence, time } = self.state else { return None };
        let next = self.events.resume_at();
        if next <= sequence {
            // An unreported commit may have renewed a key.
            return None;
        }
        let Some((deadline, key)) = self.deadlines.pop_due(time) else {
            self.state = State::Following;
            return None;
        };
        Some(Event::Expired { key, deadline, sequence: next - 1 })
    }

    /// Applies an event of the store. Returns `false` for the expiry of a key that the copy does not have.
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
        if self.needs_time && matches!(self.state, State::Following) && self.deadlines.first().is_some() {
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
                    if self.apply(&event) {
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
                // The store's watch may have passed the commits of other keys.
                idle => return self.pop_missed_expiry().map_or(idle, |expiry| Poll::Ready(Some(Ok(expiry)))),
            }
        }
    }
}

impl Watch for SnapshotWatch {
    fn resume_at(&self) -> u64 {
        self.events.resume_at()
    }
}
