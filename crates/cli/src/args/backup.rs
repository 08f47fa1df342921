//! The arguments of `backup`, `backups` and `restore`.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use pentad_engine::{RestorePoint, Sequence, Timestamp};

/// A node keeps its log for an hour after each round, so the interval must be well below that.
const INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(30 * 60);

/// Arguments of `backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) to: PathBuf,
    /// Then delete all but the newest N backups
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keep: Option<u32>,
    /// Delete the backups that ended longer ago than this, such as 7d; never the newest one
    #[arg(long, value_name = "TIME", conflicts_with = "keep", value_parser = age)]
    pub(crate) keep_for: Option<Duration>,
    /// Go on copying new commits, so that `restore --at` reaches each of them
    #[arg(long)]
    pub(crate) follow: bool,
    /// With --follow: the time between two copies [default: 10s]
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = interval)]
    pub(crate) interval: Option<Duration>,
}

/// Arguments of `backups`.
#[derive(Args, Debug)]
pub(crate) struct BackupsArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) from: PathBuf,
}

/// Arguments of `restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) from: PathBuf,
    /// Which backup [default: the newest]
    #[arg(long, value_name = "N")]
    pub(crate) number: Option<u64>,
    /// The state after this commit, or at this time in UTC, such as 2026-11-21T04:00:00Z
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
    if INTERVALS.contains(&interval) {
        Ok(interval)
    } else {
        Err("the interval must be from 10ms to 30m".to_owned())
    }
}

fn point(text: &str) -> Result<RestorePoint, String> {
    if let Ok(sequence) = text.parse() {
        return Ok(RestorePoint::Sequence(Sequence(sequence)));
    }
    // A time without its zone could be meant as local time.
    let time = humantime::parse_rfc3339(text).ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let ns = time.and_then(|time| u64::try_from(time.as_nanos()).ok());
    let expected = "expected the sequence of a commit, or a time in UTC such as 2026-11-21T04:00:00Z";
    ns.map(|ns| RestorePoint::Time(Timestamp(ns))).ok_or_else(|| expected.to_owned())
}
