//! The arguments of `backup`, `backups` and `restore`.

use std::path::PathBuf;

use clap::Args;

/// Arguments of `backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The directory of the backups, or their URL in a bucket
    pub(crate) to: PathBuf,
    /// Then delete all but the newest N backups
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keep: Option<u32>,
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
    /// Restore a backup even if it is damaged
    #[arg(long)]
    pub(crate) damaged: bool,
    /// Create the first node of a new cluster instead of a store
    #[arg(long, conflicts_with = "damaged")]
    pub(crate) cluster: bool,
}
