//! Lends the files of a backup to a sender, without a copy. `receive` is the other end.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;

use super::point::BackupPoint;
use crate::api::store::Store;
use crate::env::{Access, Environment};
use crate::error::{Error, Result};
use crate::format::backup::{BackupRecord, length_of};
use crate::format::names;

/// A backup whose files are still those of the store; see [`Store::lend_backup`].
#[derive(Debug)]
pub struct LentBackup {
    record: Vec<u8>,
    /// The path and the length of each segment, by its name in a backup.
    segments: HashMap<String, (PathBuf, u64)>,
    environment: Environment,
}

impl Store {
    /// Calls `send` with a backup of this moment, which is readable until `send` returns. Commits continue
    /// meanwhile, and compaction waits.
    ///
    /// # Errors
    ///
    /// The store is closed or damaged, or cannot be synced.
    pub fn lend_backup<T>(&self, send: impl FnOnce(LentBackup) -> T) -> Result<T> {
        self.handle.with_files(|store| {
            let (state, environment) = (&store.state, store.state.environment.clone());
            let _compacting = state.exclude_compaction();
            let catalog = BackupPoint::capture(&store.committer, || ())?.catalog;
            let segments = HashMap::from_iter(catalog.segments.iter().map(|it| {
                (names::backed_up(it), (state.dir.join(names::segment(it.id, it.kind)), length_of(it)))
            }));
            let record = BackupRecord { number: 1, taken_ns: environment.clock.wall_ns(), catalog }.encode();
            Ok(send(LentBackup { record, segments, environment }))
        })
    }
}

impl LentBackup {
    /// The record for [`Backups::receive`](crate::Backups::receive).
    pub fn record(&self) -> &[u8] {
        &self.record
    }

    /// The length of a segment; `None` if the backup has none of that name.
    pub fn length(&self, segment: &str) -> Option<u64> {
        Some(self.segments.get(segment)?.1)
    }

    /// Fills `buffer` from a segment.
    ///
    /// # Errors
    ///
    /// The backup has no such bytes, or they cannot be read.
    pub fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()> {
        let mut read = || {
            let (path, _) = self.segments.get(segment).ok_or(io::ErrorKind::NotFound)?;
            let length = self.environment.disk.open(path, Access::Read)?.read_full_at(buffer, at)?;
            if length < buffer.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
        };
        read().map_err(|e| Error::io("read", std::path::Path::new(segment), &e))
    }
}
