//! The arguments of `scan`.

use std::ffi::OsString;

use clap::Args;

use super::{AsOf, Reading};

/// Arguments of `scan`.
#[derive(Args, Debug)]
pub(crate) struct ScanArgs {
    /// Only the rows of a typed table; commas separate the parts of its keys
    #[arg(long, value_name = "NAME", conflicts_with = "newest_first")]
    pub(crate) table: Option<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "P")]
    pub(crate) prefix: Option<OsString>,
    /// Only keys from this one on
    #[arg(long, value_name = "K")]
    pub(crate) from: Option<OsString>,
    /// Only keys up to and including this one
    #[arg(long, value_name = "K")]
    pub(crate) to: Option<OsString>,
    /// Show at most N rows
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Start with the last key
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Show only keys
    #[arg(long)]
    pub(crate) keys: bool,
    /// Show only the number of keys
    #[arg(long, conflicts_with_all = ["limit", "reverse", "keys", "at"])]
    pub(crate) count: bool,
    /// Show an estimate of keys and bytes, without reading them
    #[arg(long, conflicts_with_all = ["limit", "reverse", "keys", "count", "at"])]
    pub(crate) estimate: bool,
    /// Order by write time, newest first; entries without a key appear as #HASH
    #[arg(long, conflicts_with_all = ["prefix", "from", "to", "reverse", "count", "estimate", "at"])]
    pub(crate) newest_first: bool,
    /// Print a token for the next page [default limit: 1000]
    #[arg(long, conflicts_with_all = ["count", "estimate", "newest_first", "at"])]
    pub(crate) paged: bool,
    /// Continue after the page that printed this token, with the same options
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["count", "estimate", "newest_first", "at"])]
    pub(crate) resume: Option<String>,
    #[command(flatten)]
    pub(crate) as_of: AsOf,
    #[command(flatten)]
    pub(crate) reading: Reading,
}
