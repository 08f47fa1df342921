//! Metadata of entries and backups, as Python sees it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pyo3::prelude::*;

/// Converts a store's timestamp, in nanoseconds since 1970.
pub(crate) fn time_of(nanoseconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}

/// The metadata of an entry.
#[pyclass(frozen, get_all, module = "pentad", name = "EntryInfo")]
#[derive(Clone, Debug)]
pub(crate) struct EntryInfo {
    /// Length of the value in bytes.
    pub(crate) size: u64,
    /// The commit that wrote the value.
    pub(crate) sequence: u64,
    /// The commit that created the key; None if unknown.
    pub(crate) created: Option<u64>,
    /// How many values the key has had since then; None if unknown.
    pub(crate) versions: Option<u32>,
    /// When the entry expires; None if it does not.
    pub(crate) deadline: Option<SystemTime>,
}

#[pymethods]
impl EntryInfo {
    fn __repr__(&self) -> String {
        format!("EntryInfo(size={}, sequence={})", self.size, self.sequence)
    }
}

impl From<pentad_keyspace::Info> for EntryInfo {
    fn from(info: pentad_keyspace::Info) -> Self {
        let pentad_keyspace::Info { length, sequence, created, versions, deadline, .. } = info;
        Self { size: length, sequence, created, versions, deadline: deadline.map(time_of) }
    }
}

/// A backup in a directory of backups.
#[pyclass(frozen, get_all, module = "pentad", name = "BackupInfo")]
#[derive(Clone, Debug)]
pub(crate) struct BackupInfo {
    /// The number of the backup; a later one has a higher number.
    pub(crate) number: u64,
    /// The last commit that it holds.
    pub(crate) sequence: u64,
    /// When it was taken.
    pub(crate) taken: SystemTime,
    /// Bytes of its files, including the files that it shares with other backups.
    pub(crate) size: u64,
    /// Whether it has every state from `first_sequence` to `sequence`. A single backup has one state.
    pub(crate) continuous: bool,
    /// The first commit that it can restore.
    pub(crate) first_sequence: u64,
    /// The first time that it can restore.
    pub(crate) first_time: SystemTime,
    /// The last such time.
    pub(crate) last_time: SystemTime,
}

#[pymethods]
impl BackupInfo {
    fn __repr__(&self) -> String {
        format!("BackupInfo(number={}, sequence={}, size={})", self.number, self.sequence, self.size)
    }
}

impl From<pentad_any::BackupInfo> for BackupInfo {
    fn from(info: pentad_any::BackupInfo) -> Self {
        Self {
            number: info.number,
            sequence: info.sequence,
            taken: info.taken,
            size: info.bytes,
            continuous: info.is_continuous,
            first_sequence: info.first_sequence,
            // A `datetime` drops the nanoseconds, and would then be just before the backup.
            first_time: info.last_time.min(info.first_time + Duration::from_nanos(999)),
            last_time: info.last_time,
        }
    }
}
