//! The arguments of `backup`, `backups` and `restore`, and those for the backup of `serve`.
//!
//! The doc comments on the structs and their fields are the text of `--help`. The parsers for times and for
//! the point of a restore follow the structs.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use chrono::DateTime;
use clap::Args;
use pentad_any::{BackupOptions, RestorePoint};

/// Arguments of `backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) to: PathBuf,
    /// Then delete all but the newest N backups
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keep: Option<u32>,
    /// Delete a backup once its successor is older than this, such as 7d
    #[arg(long, value_name = "TIME", conflicts_with = "keep", value_parser = parse_age)]
    pub(crate) keep_for: Option<Duration>,
    /// Link finished files if TO is on the store's file system; damage to the store then hits the backup too
    #[arg(long, conflicts_with = "follow")]
    pub(crate) hard_links: bool,
    /// Go on copying new commits, so that `restore --at` reaches each of them
    #[arg(long)]
    pub(crate) follow: bool,
    /// With --follow: the time between two copies [default: 10s]
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = parse_interval)]
    pub(crate) interval: Option<Duration>,
    /// Like --encryption-key-file, for the backups only; for a store in a bucket that has another key, or none
    #[arg(long, value_name = "FILE")]
    pub(crate) to_encryption_key_file: Option<super::KeyFile>,
}

/// Arguments of `backups`.
#[derive(Args, Debug)]
pub(crate) struct BackupsArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) from: PathBuf,
    /// Read the backups, and check every checksum
    #[arg(long)]
    pub(crate) verify: bool,
    /// With --verify: only this backup
    #[arg(long, value_name = "N", requires = "verify", conflicts_with = "remove")]
    pub(crate) number: Option<u64>,
    /// Delete the backups with these numbers, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', conflicts_with = "verify")]
    pub(crate) remove: Vec<u64>,
}

/// The arguments of `serve` for its backup.
#[derive(Args, Debug)]
pub(crate) struct ServeBackupArgs {
    /// Keep a continuous backup in this directory, or at this URL in a bucket; in a cluster, the leader does
    #[arg(long, value_name = "TO")]
    pub(crate) backup: Option<PathBuf>,
    /// Delete a backup once its successor is older than this, such as 7d [default: keep all]
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_age)]
    pub(crate) backup_keep_for: Option<Duration>,
    /// The time between two copies of the backup [default: 10s]
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_interval)]
    pub(crate) backup_interval: Option<Duration>,
}

/// Arguments of `restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) from: PathBuf,
    /// Which backup [default: the newest]
    #[arg(long, value_name = "N")]
    pub(crate) number: Option<u64>,
    /// The state after this commit, at a time such as 2026-11-21T05:00:00+01:00, or at an age such as 5m
    #[arg(long, value_name = "SEQUENCE|TIME", conflicts_with = "damaged", value_parser = parse_restore_point)]
    pub(crate) at: Option<RestorePoint>,
    /// Restore a backup even if it is damaged
    #[arg(long)]
    pub(crate) damaged: bool,
    /// Create the first node of a new cluster instead of a store
    #[arg(long, conflicts_with = "damaged")]
    pub(crate) cluster: bool,
}

/// Parses a duration above zero, such as `7d`.
fn parse_age(text: &str) -> Result<Duration, String> {
    let age = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if age.is_zero() { Err("the time must be above 0".to_owned()) } else { Ok(age) }
}

/// Parses the time between two copies of a continuous backup.
fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if BackupOptions::INTERVALS.contains(&interval) {
        Ok(interval)
    } else {
        Err("the interval must be from 10ms to 30m".to_owned())
    }
}

/// Parses the value of `restore --at`. It tries a sequence, then a timestamp, and then an age.
fn parse_restore_point(text: &str) -> Result<RestorePoint, String> {
    if let Ok(sequence) = text.parse() {
        return Ok(RestorePoint::sequence(sequence));
    }
    // A timestamp without its zone is refused, because it could be meant as local time.
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(RestorePoint::time(time.into()));
    }
    if let Ok(age) = humantime::parse_duration(text)
        && let Some(time) = SystemTime::now().checked_sub(age)
    {
        return Ok(RestorePoint::time(time));
    }
    let expected = "expected the sequence of a commit, an age such as 5m, or a time in UTC or with its \
                    offset, such as 2026-11-21T04:00:00Z or 2026-11-21T05:00:00+01:00";
    Err(expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        let parsed = |text| format!("{:?}", parse_restore_point(text).unwrap());
        for text in ["2026-11-21T05:00:00.5+01:00", "2026-11-21 00:30:00.5-03:30", "2026-11-21t04:00:00.5z"] {
            assert_eq!(parsed(text), parsed("2026-11-21T04:00:00.5Z"), "{text}");
        }
        for text in ["2026-11-21T04:00:00", "2026-11-21T04:00:00+24:00", "2026-11-21"] {
            assert!(parse_restore_point(text).is_err(), "{text}");
        }
    }
}
