//! The arguments of `put`, `del`, `info`, `expire`, `incr` and `txn`, the verbs that change or inspect
//! entries. The doc comments on the structs and their fields are the text of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::{Reading, TableArgs};

/// Parses a duration such as `90s` or `1h 30m`. The arguments of other verbs use this parser too.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|error| format!("{error}; write 90s, 15m, 1h 30m, 7d"))
}

/// Parses the value of `--wait`: a duration with a unit, or a bare 0.
pub(super) fn parse_wait_time(text: &str) -> Result<Duration, String> {
    if text == "0" { Ok(Duration::ZERO) } else { parse_duration(text) }
}

/// Arguments of `put`.
#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    /// The key
    pub(crate) key: OsString,
    /// The value; - or none reads it from standard input, byte for byte
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// Let the entry expire after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) ttl: Option<Duration>,
    /// Keep the deadline of the old value
    #[arg(long, conflicts_with = "ttl")]
    pub(crate) keep_ttl: bool,
    /// Only if the key does not exist
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", conflicts_with = "if_absent")]
    pub(crate) if_value: Option<OsString>,
    /// Only if this commit wrote the key last, see `info`
    #[arg(long, value_name = "SEQ", conflicts_with_all = ["if_absent", "if_value"])]
    pub(crate) if_sequence: Option<u64>,
    #[command(flatten)]
    pub(crate) table: TableArgs,
}

/// Arguments of `del`.
#[derive(Args, Debug)]
pub(crate) struct DelArgs {
    /// The keys
    #[arg(required_unless_present_any = ["prefix", "from", "to"], conflicts_with_all = ["prefix", "from", "to"], value_name = "KEY")]
    pub(crate) keys: Vec<OsString>,
    /// All keys with this prefix
    #[arg(long, value_name = "P", conflicts_with_all = ["from", "to"])]
    pub(crate) prefix: Option<OsString>,
    /// All keys from this one on, inclusive
    #[arg(long, value_name = "K")]
    pub(crate) from: Option<OsString>,
    /// All keys up to and including this one
    #[arg(long, value_name = "K")]
    pub(crate) to: Option<OsString>,
    /// Delete rows of a typed table; commas separate the parts of a key
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// Allow an empty prefix, and do not ask before deleting every key
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// Arguments of `info`.
#[derive(Args, Debug)]
pub(crate) struct InfoArgs {
    /// The key
    pub(crate) key: OsString,
    /// Show a row of a typed table; commas separate the parts of the key
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// Arguments of `expire`.
#[derive(Args, Debug)]
pub(crate) struct ExpireArgs {
    /// The key
    pub(crate) key: OsString,
    /// Let the entry expire after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration, required_unless_present = "never")]
    pub(crate) ttl: Option<Duration>,
    /// Remove the time to live
    #[arg(long, conflicts_with = "ttl")]
    pub(crate) never: bool,
    /// Change a row of a typed table; commas separate the parts of the key
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
}

/// Arguments of `incr`.
#[derive(Args, Debug)]
pub(crate) struct IncrArgs {
    /// The key
    pub(crate) key: OsString,
    /// The number to add
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub(crate) by: i64,
    /// Let a new counter expire after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) ttl: Option<Duration>,
    /// Add to a row of a typed table; commas separate the parts of the key
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
}

/// Arguments of `txn`.
#[derive(Args, Debug)]
pub(crate) struct TxnArgs {
    /// A file with one object on each line; - is standard input
    pub(crate) path: PathBuf,
    /// Allow an empty prefix, and do not ask before deleting every key
    #[arg(long, short)]
    pub(crate) yes: bool,
}
