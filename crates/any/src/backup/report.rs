//! The public descriptions of backups, and the results of taking, verifying and restoring them.
//!
//! The engine and the object backend have their own reports. The types here give callers one form for both, with
//! plain sequences and `SystemTime`s.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_engine as engine;
use pentad_keyspace::{Error, ErrorKind, escape_key};

/// A backup, and the states that it can restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The number of the backup. A later backup has a higher number.
    pub number: u64,
    /// The last commit in the backup.
    pub sequence: u64,
    /// The oldest commit that the restored store retains for watches.
    pub oldest: u64,
    /// When it was taken, or last extended.
    pub taken: SystemTime,
    /// The number of its files.
    pub files: u64,
    /// The size of its files, including the files that it shares with other backups.
    pub bytes: u64,
    /// Whether it has every state from `first_sequence` to `sequence`. A single backup has one state.
    pub is_continuous: bool,
    /// The first commit that it can restore.
    pub first_sequence: u64,
    /// The first time that it can restore.
    pub first_time: SystemTime,
    /// The last time that it can restore.
    pub last_time: SystemTime,
}

impl BackupInfo {
    pub(super) fn of_engine(info: engine::BackupInfo) -> Self {
        Self {
            number: info.number,
            sequence: info.sequence.0,
            oldest: info.oldest.0,
            taken: time_of(info.taken.0),
            files: info.files,
            bytes: info.bytes,
            is_continuous: info.is_continuous,
            first_sequence: info.first_sequence.0,
            first_time: time_of(info.first_time.0),
            last_time: time_of(info.last_time.0),
        }
    }
}

/// Converts nanoseconds since 1970.
pub(super) fn time_of(nanoseconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}

/// The result of [`Store::backup_with`](crate::Store::backup_with).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupReport {
    /// The new backup.
    pub backup: BackupInfo,
    /// The number of copied files.
    pub copied: u64,
    /// The copied bytes.
    pub copied_bytes: u64,
    /// The files that share their blocks with the store.
    pub linked: u64,
    /// The files that earlier backups already had.
    pub reused: u64,
    /// The number of old backups that were removed.
    pub removed: usize,
    /// Problems that do not affect the new backup, such as damage in an older one.
    pub warnings: Vec<Error>,
}

/// The verdict of [`Backups::verify`](crate::Backups::verify) on one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the backup may be damaged"]
pub struct BackupCheck {
    /// The number of the backup.
    pub number: u64,
    /// One sentence for each finding. A sound backup has none.
    pub damage: Vec<String>,
}

/// One line for `damage`: its file and offset, the key if it is known, and the fault.
pub(super) fn describe(damage: &engine::Damage) -> String {
    let key = match &damage.key {
        Some(key) => format!(", the value of {}", escape_key(key)),
        None => String::new(),
    };
    format!("{} at offset {}{key}: {}", damage.file.display(), damage.offset, damage.what)
}

/// One warning that names the first of the `findings` of damage, and counts the others. `None` if there are
/// no findings.
pub(super) fn damage_warning(findings: &[String]) -> Option<Error> {
    let first = findings.first()?;
    let more = if findings.len() > 1 { format!(", and {} more", findings.len() - 1) } else { String::new() };
    let text =
        format!("the backups have lost data ({first}{more}); verify them to see which ones still restore");
    Some(Error::new(ErrorKind::Damaged, text))
}

/// The state of a [`ContinuousBackup`](crate::ContinuousBackup).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// The last commit in the backup; `None` until the first round has ended.
    pub sequence: Option<u64>,
    /// The backup has every commit that is older than this. It normally stays below one interval plus the
    /// time of a round. Until the first round has ended, it is the time since the start.
    pub lag: Duration,
    /// The error of the last round; `None` if that round has succeeded.
    pub last_error: Option<Error>,
    /// The last problem that did not fail a round, such as damage in an older backup or a failed cleanup.
    pub last_warning: Option<Error>,
    /// The number of errors and warnings so far.
    pub failures: u64,
    /// How often a round could not continue its backup, and began a new one. Some states in between may be
    /// missing.
    pub gaps: u64,
}

/// A report of a continuous backup, for the output of the command.
#[derive(Debug)]
#[doc(hidden)]
pub enum BackupEvent {
    /// A round is durable.
    Copied {
        backup: BackupInfo,
        copied_bytes: u64,
        /// The longest time for which the backup may have lacked a commit of this round.
        lag: Duration,
        /// The earlier backup, if the round could not continue it and has begun a new backup.
        interrupted: Option<BackupInfo>,
    },
    /// A round has failed. The status includes this error.
    Failed(Error, BackupStatus),
    /// A problem that did not fail a round. The status includes this warning.
    Warning(Error, BackupStatus),
}

/// The result of a restore, for the command and Python.
#[derive(Debug)]
#[doc(hidden)]
pub struct Restored {
    /// The backup from which the store was made.
    pub backup: BackupInfo,
    /// The last restored commit. One more follows it if the restore has revoked tokens.
    pub sequence: u64,
    /// The number of verified entries.
    pub entries: u64,
    /// The damage that the restore has accepted; see `RestorePoint::even_if_damaged`.
    pub damage: Vec<engine::Damage>,
}
