//! Reads a Raft log as the worst power cut would leave it, for the invariants of the simulation.

use std::path::Path;
use std::sync::Arc;

use pentad_engine::ErrorKind;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::replica::RecordLogOptions;

use super::LogStore;
use crate::raft::types::{LogId, Vote};

/// The synced part of a log.
pub(crate) struct DurableLog(LogStore);

impl DurableLog {
    /// Opens the log on a copy of `disk` without anything unsynced. `None` if the copy has no log.
    pub(crate) fn open(disk: &SimDisk, path: &Path) -> Option<Self> {
        let disk = disk.crash_exact(4096, &mut |_| false);
        disk.set_capacity(None);
        let clock = Arc::new(SimClock::new(0));
        let random = Arc::new(SimRandom::new(0));
        let environment = Environment { disk: Arc::new(disk), clock, random, background: false };
        let options = RecordLogOptions::new().segment_bytes(4096).create(false).environment(environment);
        match LogStore::open_with(path, &options) {
            Err(error) if error.kind() == ErrorKind::StoreNotFound => None,
            opened => Some(Self(opened.expect("a log opens after a power cut"))),
        }
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.0.vote().expect("the vote is readable")
    }

    /// Whether the log holds the entry, or a snapshot has replaced it.
    pub(crate) fn has(&self, id: LogId) -> bool {
        !self.0.lacks(id).expect("the log is readable")
    }
}
