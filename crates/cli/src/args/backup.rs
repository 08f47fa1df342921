//! The arguments of `backup`, `backups` and `restore`, and those for the backup of `serve`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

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
    #[arg(long, value_name = "TIME", conflicts_with = "keep", value_parser = age)]
    pub(crate) keep_for: Option<Duration>,
    /// Go on copying new commits, so that `restore --at` reaches each of them
    #[arg(long)]
    pub(crate) follow: bool,
    /// With --follow: the time between two copies [default: 10s]
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = interval)]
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
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = age)]
    pub(crate) backup_keep_for: Option<Duration>,
    /// The time between two copies of the backup [default: 10s]
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = interval)]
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
    #[arg(long, value_name = "SEQUENCE|TIME", conflicts_with = "damaged", value_parser = point)]
    pub(crate) at: Option<RestorePoint>,
    /// Restore a backup even if it is damaged
    #[arg(long)]
    pub(crate) damaged: bool,
    /// Create the first node of a new cluster instead of a store
    #[arg(long, conflicts_with = "damaged")]
    pub(crate) cluster: bool,
}

fn age(text: &str) -> Result<Duration, String> {
    let age = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if age.is_zero() { Err("the time must be above 0".to_owned()) } else { Ok(age) }
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if BackupOptions::INTERVALS.contains(&interval) {
        Ok(interval)
    } else {
        Err("the interval must be from 10ms to 30m".to_owned())
    }
}

fn point(text: &str) -> Result<RestorePoint, String> {
    if let Ok(sequence) = text.parse() {
        return Ok(RestorePoint::sequence(sequence));
    }
    let ago = || SystemTime::now().checked_sub(humantime::parse_duration(text).ok()?);
    let expected = "expected the sequence of a commit, an age such as 5m, or a time in UTC or with its offset, such as \
                    2026-11-21T04:00:00Z or 2026-11-21T05:00:00+01:00";
    time(text).or_else(ago).map(RestorePoint::time).ok_or_else(|| expected.to_owned())
}

/// Parses RFC 3339. A time without its zone is refused, because it could be meant as local time.
fn time(text: &str) -> Option<SystemTime> {
    let text = text.to_ascii_uppercase().replacen(' ', "T", 1);
    let (local, zone) = text.split_at(text.rfind(['Z', '+', '-'])?);
    let is_plain = local.get(19..)?.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit());
    if !is_plain {
        return None;
    }
    let local = humantime::parse_rfc3339(&format!("{local}Z")).ok()?;
    if zone == "Z" {
        return Some(local);
    }
    let (sign, offset) = zone.split_at(1);
    let (hours, minutes) = offset.split_once(':')?;
    let number =
        |digits: &str, end| digits.parse::<u64>().ok().filter(|number| digits.len() == 2 && *number < end);
    let offset = Duration::from_secs(number(hours, 24)? * 3_600 + number(minutes, 60)? * 60);
    match sign {
        "+" => local.checked_sub(offset),
        "-" => local.checked_add(offset),
        _ => None,
    }
}
