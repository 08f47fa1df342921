//! The settings of a record log.

use std::path::Path;

use super::handle::RecordLog;
use crate::env::Environment;
use crate::error::{Error, ErrorKind, Result};

/// Settings of a [`RecordLog`]. The defaults work.
#[derive(Clone, Debug)]
pub struct RecordLogOptions {
    pub(super) segment_bytes: u64,
    pub(super) recent_bytes: u64,
    pub(super) create: bool,
    pub(super) waits_for_room: bool,
    pub(super) environment: Environment,
}

impl Default for RecordLogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            recent_bytes: 32 << 20,
            create: true,
            waits_for_room: false,
            environment: Environment::real(),
        }
    }
}

impl RecordLogOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Length of a segment in bytes, from 4 KiB to 1 GiB. Space is freed in whole segments. Default 64 MiB.
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// How many bytes of the newest records stay in memory after they were written. Unwritten records are in
    /// memory too. Default 32 MiB.
    pub fn recent_bytes(mut self, bytes: u64) -> Self {
        self.recent_bytes = bytes;
        self
    }

    /// Whether to create a missing log. Default yes. If you know that the log existed, say no, so that its
    /// loss is noticed.
    pub fn create(mut self, create: bool) -> Self {
        self.create = create;
        self
    }

    /// Whether records wait on a full disk until there is room or the log is closed. They are readable
    /// meanwhile; their callbacks come late, and later calls wait behind them. Default no: a full disk ends
    /// the log like any other failure. A log without its own thread never waits.
    pub fn wait_for_room(mut self, waits: bool) -> Self {
        self.waits_for_room = waits;
        self
    }

    /// The disk, clock and randomness to use, and whether the log has its own thread. Without one, everything
    /// happens on the caller's thread before the call returns.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Opens the record log at `path`. Creates it if there is none.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::StoreNotFound`]: there is no log and the options do not permit creating one, or the
    ///   parent directory does not exist.
    /// - [`ErrorKind::NotAStore`]: the path has something else.
    /// - [`ErrorKind::Locked`]: the log is open elsewhere.
    /// - [`ErrorKind::Damaged`]: acknowledged records are missing or altered. The message names the file and
    ///   the offset.
    ///
    /// None of these changes anything on disk.
    pub fn open(&self, path: impl AsRef<Path>) -> Result<RecordLog> {
        if !(4 << 10..=1 << 30).contains(&self.segment_bytes) {
            let text = format!("segment_bytes is {}; it must be between 4 KiB and 1 GiB", self.segment_bytes);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        RecordLog::open_with(path.as_ref(), self)
    }
}
