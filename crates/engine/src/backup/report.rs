//! The public descriptions of backups, and the results of taking, verifying and restoring them.
//!
//! A single backup has one state of the store. A continuous backup has followed the log, and has every state
//! between its first and its last commit. `RestorePoint` names one such state.

use pentad_core::reports::Damage;

use crate::numbers::{Sequence, Timestamp};

/// A backup in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The number of the backup, from 1. Later backups have higher numbers.
    pub number: u64,
    /// The last commit in the backup.
    pub sequence: Sequence,
    /// The oldest commit in the backup's batch log, the part of the log that a program can read by sequence.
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
    /// Whether the backup has followed the log. If so, it has every state from `first_sequence` to
    /// `sequence`, and from `first_time` to `last_time`. Any other backup has one state, so both ranges are a
    /// single point.
    pub is_continuous: bool,
    /// The oldest commit whose state can be restored.
    pub first_sequence: Sequence,
    /// The first time to which the store can be restored.
    pub first_time: Timestamp,
    /// The last time to which the store can be restored. It advances also while the backup sees no new
    /// commit.
    pub last_time: Timestamp,
}

impl BackupInfo {
    /// Whether this backup has the state at `point`.
    pub fn covers(&self, point: RestorePoint) -> bool {
        match point {
            RestorePoint::Sequence(sequence) => (self.first_sequence..=self.sequence).contains(&sequence),
            RestorePoint::Time(time) => (self.first_time..=self.last_time).contains(&time),
        }
    }
}

/// A state of a store, for [`Backups::restore_at`](super::Backups::restore_at).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestorePoint {
    /// The state right after this commit.
    Sequence(Sequence),
    /// The state with all commits up to this [store time](crate::Store::now).
    Time(Timestamp),
}

/// The result of taking a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupReport {
    /// The new backup.
    pub backup: BackupInfo,
    /// The number of files that were copied, completed or extended.
    pub copied: u64,
    /// The bytes that were written to these files.
    pub copied_bytes: u64,
    /// The number of files that were hard-linked instead of copied. They share their blocks with the store.
    pub linked: u64,
    /// The number of files that the repository already had.
    pub reused: u64,
}

/// The result of verifying one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupCheck {
    /// The number of the backup.
    pub number: u64,
    /// The first damage in each of its files; empty if the backup is sound.
    pub damage: Vec<Damage>,
}

/// The result of restoring a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The restored backup.
    pub backup: BackupInfo,
    /// The last restored commit. One more follows it if the restore has revoked tokens.
    pub sequence: Sequence,
    /// The number of entries that were verified, including replaced and deleted ones.
    pub entries: u64,
    /// The damage that was found. Always empty after [`Backups::restore`](super::Backups::restore), which
    /// refuses damaged backups.
    pub damage: Vec<Damage>,
}
