//! Adapts an engine watch to the keyspace's watch.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use pentad_engine::{self as engine, ErrorKind, Sequence, Store, Timestamp, WatchEvent};
use pentad_keyspace::{Bytes, Change, Commit, Event, KeyRange, Result, Watch, WatchFilter, WatchRequest};

use crate::errors::keyspace_error;

pub(super) struct DirectoryWatch {
    store: Store,
    watch: engine::Watch,
    skip_lost: bool,
    /// Whether the first requested commit is no longer retained, and the watch has not reported that yet.
    began_late: bool,
}

impl DirectoryWatch {
    pub(super) fn open(store: &Store, request: WatchRequest) -> engine::Result<Self> {
        let WatchRequest { filter, from, previous, skip_lost } = request;
        let filter = match filter {
            WatchFilter::All => engine::WatchFilter::All,
            WatchFilter::Key(key) => engine::WatchFilter::Key(key),
            WatchFilter::Prefix(prefix) => engine::WatchFilter::Prefix(prefix),
        };
        // The first commit has the sequence 1.
        let from = from.map(|from| from.max(1));
        let mut first = from.map(Sequence);
        let mut watch = loop {
            match store.watch(filter.clone(), first) {
                Err(error) if skip_lost && error.kind() == ErrorKind::NotRetained => {
                    let oldest = Some(store.oldest_batch().unwrap_or(Sequence(store.sequence().0 + 1)));
                    if oldest <= first {
                        return Err(error);
                    }
                    first = oldest;
                }
                watch => break watch?,
            }
        };
        if previous {
            watch = watch.with_previous();
        }
        Ok(Self { store: store.clone(), watch, skip_lost, began_late: first != from.map(Sequence) })
    }

    pub(super) fn served(self, range: KeyRange, in_parts: bool) -> Self {
        Self { watch: self.watch.served(range, in_parts), ..self }
    }

    fn event(&self, event: WatchEvent) -> Option<Event> {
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
            let event = match ready!(self.watch.poll_next(context)) {
                None => return Poll::Ready(None),
                Some(Ok(event)) => self.event(event).map(Ok),
                Some(Err(error)) if self.skip_lost && error.kind() == ErrorKind::NotRetained => {
                    Some(Ok(Event::Lost(self.watch.skip_lost().0)))
                }
                Some(Err(error)) => Some(Err(keyspace_error(error))),
            };
            if event.is_some() {
                return Poll::Ready(event);
            }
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
