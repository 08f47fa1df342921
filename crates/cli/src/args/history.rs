//! The arguments of `log`, `watch` and `prune`, the verbs about the retained commits. The doc comments on the
//! structs and their fields are the text of `--help`.

use std::ffi::OsString;

use clap::Args;

use super::size;

/// Arguments of `log`.
#[derive(Args, Debug)]
pub(crate) struct LogArgs {
    /// Only the rows of a typed table; commas separate the parts of its keys
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// Begin with this commit [default: the oldest that is retained]
    #[arg(long, value_name = "SEQ")]
    pub(crate) from: Option<u64>,
}

/// Arguments of `watch`.
#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    /// Only the rows of a typed table; commas separate the parts of its keys
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "P", conflicts_with = "key")]
    pub(crate) prefix: Option<OsString>,
    /// Only this key
    #[arg(long, value_name = "K")]
    pub(crate) key: Option<OsString>,
    /// Begin with this commit [default: the oldest that is retained]
    #[arg(long, value_name = "SEQ")]
    pub(crate) from: Option<u64>,
    /// Stop after N commits
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Show the previous value of each key
    #[arg(long)]
    pub(crate) previous: bool,
}

/// Arguments of `prune`.
#[derive(Args, Debug, Default)]
#[group(required = true, multiple = false)]
pub(crate) struct PruneArgs {
    /// Discard the commits before this one
    #[arg(long, value_name = "SEQ")]
    pub(crate) before: Option<u64>,
    /// Keep the newest N commits
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<u64>,
    /// Keep the commits in the last BYTES of the log
    #[arg(long, value_name = "BYTES", value_parser = size::bytes)]
    pub(crate) keep_bytes: Option<u64>,
    /// Keep the commits of the last SECONDS
    #[arg(long, value_name = "SECONDS")]
    pub(crate) keep_seconds: Option<u64>,
}
