//! Watches of the engine.

use std::time::Duration;

use pentad_engine::{ErrorKind, Sequence, Store, Watch, WatchEvent, WatchFilter};
use pyo3::PyResult;

use crate::buffer::Data;
use crate::errors::of_engine;
use crate::keyspace::{ChangeKind, WatchRequest, WatchedChange, WatchedEvent, WatchedKeys, Watching};

/// An open watch.
pub(super) struct LocalWatch {
    watch: Watch,
    /// How far store time was ahead of the wall clock when the watch began.
    clock_offset_ns: u64,
    /// A store that is open for reading only has no further commits.
    ends_with_the_log: bool,
    is_over: bool,
}

impl LocalWatch {
    pub(super) fn begin(store: &Store, request: WatchRequest) -> PyResult<Self> {
        let filter = match &request.filter {
            WatchedKeys::All => WatchFilter::All,
            WatchedKeys::Key(key) => WatchFilter::key(key),
            WatchedKeys::Prefix(prefix) => WatchFilter::prefix(prefix),
        };
        let mut watch = store.watch(filter, request.start.map(Sequence)).map_err(of_engine)?;
        if request.with_previous {
            watch = watch.with_previous();
        }
        let clock_offset_ns = u64::try_from(store.clock_offset().as_nanos()).unwrap_or(u64::MAX);
        Ok(Self { watch, clock_offset_ns, ends_with_the_log: store.is_read_only(), is_over: false })
    }
}

impl Watching for LocalWatch {
    fn next(&mut self, time: Duration) -> PyResult<Option<WatchedEvent>> {
        match self.watch.next_timeout(time) {
            Ok(Some(event)) => Ok(Some(event_of(event, self.clock_offset_ns))),
            Ok(None) => {
                self.is_over = self.ends_with_the_log;
                Ok(None)
            }
            Err(error) if error.kind() == ErrorKind::Closed => {
                self.is_over = true;
                Ok(None)
            }
            Err(error) => {
                if error.kind() == ErrorKind::NotRetained {
                    // The caller learns of the gap, and may go on after it.
                    self.watch.skip_lost();
                } else {
                    self.is_over = true;
                }
                Err(of_engine(error))
            }
        }
    }

    fn is_over(&self) -> bool {
        self.is_over
    }

    fn resume_at(&self) -> Option<u64> {
        Some(self.watch.resume_at().0)
    }
}

fn event_of(event: WatchEvent, clock_offset_ns: u64) -> WatchedEvent {
    match event {
        WatchEvent::Commit(commit) => {
            let changes = commit.changes.into_iter().map(|change| WatchedChange {
                kind: if change.value.is_some() { ChangeKind::Put } else { ChangeKind::Delete },
                key: change.key.into(),
                value: change.value.map(Data::Stored),
                previous: change.previous.map(Data::Stored),
                deadline_ns: change.deadline.map(|deadline| deadline.0.saturating_sub(clock_offset_ns)),
            });
            WatchedEvent { sequence: commit.sequence.0, time_ns: commit.time.0, changes: changes.collect() }
        }
        WatchEvent::Expired { key, deadline, sequence } => {
            WatchedEvent::expired(key.into(), deadline.0.saturating_sub(clock_offset_ns), sequence.0)
        }
        _ => unreachable!("the engine of this build has no other events"),
    }
}
