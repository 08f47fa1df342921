//! `DirectoryWatch`: implements the keyspace's `Watch` with a watch of the engine.
//!
//! It converts each event of the engine, and moves deadlines from the store's clock to the wall clock.
//!
//! It also implements `skip_lost`. The engine fails with `NotRetained` if a watch needs a commit that has been
//! pruned, either at the open or later. With `skip_lost`, the watch instead continues at the oldest retained
//! commit, and reports the loss as `Event::Lost`.
//!
//! After a restart, the previous values that a feed needs may be only in the log. The watch then waits for a replay.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use pentad_engine::{self as engine, ErrorKind, Sequence, Store, Timestamp, WatchEvent};
use pentad_keyspace::files::LargeCommits;
use pentad_keyspace::{
    Bytes, Change, Commit, Event, Handoff, KeyRange, Result, Watch, WatchRequest, on_thread,
};

use crate::errors::keyspace_error;

pub(super) struct DirectoryWatch {
    store: Store,
    watch: engine::Watch,
    /// Whether pruned commits cause an `Event::Lost` instead of an error.
    skip_lost: bool,
    /// Whether the first requested commit is no longer retained, and the watch has not reported that yet.
    began_late: bool,
    /// The replay that the next commit waits for.
    replay: Option<Handoff<engine::Result<()>>>,
    /// The commit of the last replay. A second one would not help it.
    replayed_for: Option<Sequence>,
}

impl DirectoryWatch {
    pub(super) fn open(store: &Store, request: WatchRequest) -> engine::Result<Self> {
        let WatchRequest { filter, from, previous, skip_lost } = request;
        // The first commit has the sequence 1.
        let requested = from.map(|from| Sequence(from.max(1)));
        let mut first = requested;
        // The store may prune more commits between two attempts, so this is a loop.
        let mut watch = loop {
            match store.watch(filter.clone(), first) {
                Err(error) if skip_lost && error.kind() == ErrorKind::NotRetained => {
                    // If no commit is retained, the watch begins at the next commit.
                    let oldest = store.oldest_batch().unwrap_or(Sequence(store.sequence().0 + 1));
                    let can_skip_forward = first.is_none_or(|first| first < oldest);
                    if !can_skip_forward {
                        return Err(error);
                    }
                    first = Some(oldest);
                }
                watch => break watch?,
            }
        };
        if previous {
            watch = watch.with_previous();
        }
        Ok(Self {
            store: store.clone(),
            watch,
            skip_lost,
            began_late: first != requested,
            replay: None,
            replayed_for: None,
        })
    }

    /// Prepares the watch for a server: it reports only the keys in `range`, and a poll yields after a short
    /// time.
    pub(super) fn served(self, range: KeyRange, large_commits: LargeCommits) -> Self {
        let served = self.watch.served(range);
        let watch = match large_commits {
            LargeCommits::Whole => served,
            LargeCommits::InParts => served.in_parts(),
        };
        Self { watch, ..self }
    }

    /// Whether `error` is about previous values from before the open, which the store keeps for a feed.
    fn needs_replay(&self, error: &engine::Error) -> bool {
        let commit = self.watch.resume_at();
        error.kind() == ErrorKind::NotRetained
            && self.replayed_for != Some(commit)
            && self.store.needs_replay_for_feed(commit)
    }

    /// A replay blocks, so another thread does it.
    fn begin_replay(&mut self) -> Result<()> {
        let store = self.store.own_keyspace();
        let commit = self.watch.resume_at();
        self.replayed_for = Some(commit);
        self.replay = Some(on_thread("pentad-replay", move |_| store.replay_for_feed(commit))?);
        Ok(())
    }

    /// Converts an event of the engine; `None` for a kind of event that the keyspace does not have.
    fn convert_event(&self, event: WatchEvent) -> Option<Event> {
        let on_the_wall_clock = |deadline: Timestamp| self.store.to_wall_time(deadline).0;
        match event {
            WatchEvent::Commit(commit) => {
                let changes = commit.changes.into_iter().map(|change| Change {
                    key: change.key,
                    value: change.value.map(Bytes::from),
                    deadline: change.deadline.map(on_the_wall_clock),
                    previous: change.previous.map(Bytes::from),
                });
                let sequence = commit.sequence.0;
                let time = commit.time.0;
                Some(Event::Commit(Commit { sequence, time, changes: changes.collect() }))
            }
            WatchEvent::Expired { key, deadline, sequence } => {
                Some(Event::Expired { key, deadline: on_the_wall_clock(deadline), sequence: sequence.0 })
            }
            _ => None,
        }
    }
}

impl Stream for DirectoryWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if std::mem::take(&mut self.began_late) {
            return Poll::Ready(Some(Ok(Event::Lost(self.resume_at()))));
        }
        loop {
            if let Some(replay) = &mut self.replay {
                let replayed = ready!(Pin::new(replay).poll(context));
                self.replay = None;
                replayed?.map_err(keyspace_error)?;
                self.watch.retry();
            }
            let item = match ready!(self.watch.poll_next(context)) {
                None => return Poll::Ready(None),
                Some(Ok(event)) => match self.convert_event(event) {
                    Some(event) => Ok(event),
                    None => continue,
                },
                Some(Err(error)) if self.needs_replay(&error) => {
                    self.begin_replay()?;
                    continue;
                }
                Some(Err(error)) if self.skip_lost && error.kind() == ErrorKind::NotRetained => {
                    let resumed_at = self.watch.skip_lost();
                    Ok(Event::Lost(resumed_at.0))
                }
                Some(Err(error)) => Err(keyspace_error(error)),
            };
            return Poll::Ready(Some(item));
        }
    }
}

impl Watch for DirectoryWatch {
    fn resume_at(&self) -> u64 {
        self.watch.resume_at().0
    }

    fn is_far_behind(&mut self) -> bool {
        self.watch.is_far_behind()
    }
}
