//! Reports of backups and restores.

use crate::check::report::Damage;
use crate::numbers::{Sequence, Timestamp};

/// A backup in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The number of the backup, from 1. Later backups have higher numbers.
    pub number: u64,
    /// The last commit in the backup.
    pub sequence: Sequence,
    /// The oldest commit in its batch log.
    pub oldest: Sequence,
    /// The wall clock at the time of the backup.
    pub taken: Timestamp,
    /// The number of its files.
    pub files: u64,
    /// The size of these files, including those that it shares with other backups.
    pub bytes: u64,
    /// The [incarnation](crate::Store::incarnation) of the source. Backups of the same incarnation share
    /// files.
    pub incarnation: [u8; 16],
}

/// The result of taking a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupReport {
    /// The new backup.
    pub backup: BackupInfo,
    /// Copied files.
    pub copied: u64,
    /// Copied bytes.
    pub copied_bytes: u64,
    /// Files that were linked instead of copied. They share their blocks with the store.
    pub linked: u64,
    /// Files that an earlier backup already had.
    pub reused: u64,
}

/// The result of restoring a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The restored backup.
    pub backup: BackupInfo,
    /// Verified entries, including dead ones.
    pub entries: u64,
    /// The damage that was found. Always empty after [`Backups::restore`](super::Backups::restore), which
    /// refuses damaged backups.
    pub damage: Vec<Damage>,
}
