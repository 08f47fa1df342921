//! The arguments of `log`, `watch`, `prune` and `undo`, the verbs about the retained commits. The doc comments on the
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

/// The promise of the engine, which each range delete prints.
pub(crate) const UNDO_RULE: &str = "\
The store keeps the deleted entries for a day, unless you compact or
prune it. It drops them sooner only if the disk has less than 1 GiB free, or if
other writes exceed its retention (usually 64 MiB, less with a small size bound).";

/// Arguments of `undo`.
#[derive(Args, Debug)]
pub(crate) struct UndoArgs {
    /// The commit of the delete, as `del` and `log` show it
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) commit: u64,
    /// Only keys with this prefix, in the main keyspace or that of --namespace
    #[arg(long, value_name = "P")]
    pub(crate) prefix: Option<OsString>,
}

pub(super) fn undo_help() -> String {
    format!(
        "\
Writes the deleted entries again, with their deadlines, in all namespaces. Keys
that were written since stay as they are, so you can interrupt and repeat it.
It does not take back puts. If the commit has deleted no key, the exit code is 1.

The entries return as new commits, with the types of their tables. Keys that
have expired, had a lease of etcd, or no longer fit their table are left out.
An entry without a key returns only with its dropped namespace. Later writes in
a namespace that was dropped since are not seen. A limited token needs
--namespace or --prefix. In a store that evicts, an undo can evict too.

This rule holds after a range delete, and after the drop of a namespace:
{UNDO_RULE}

Through a server, a dropped namespace returns only if --namespace names it.

With --json, one object:
{{\"restored\",\"written_since\",\"expired\",\"leased\",\"retyped\"}}."
    )
}

/// Arguments of `feeds`.
#[derive(Args, Debug)]
pub(crate) struct FeedsArgs {
    /// Drop this feed of the main keyspace or of --namespace
    #[arg(long, value_name = "NAME")]
    pub(crate) drop: Option<String>,
}

pub(super) const FEEDS: &str = "\
Prints a line for each feed: its name, its lag, the bytes of the log from its
position on, and its namespace. The lag counts commits, whichever keys they
change. After a prune or a restore, a feed has `lost` in place of the bytes.
Through a server, the list needs the scope admin, and comes from the first node.

The store keeps no log for a dropped feed. Its next consumer begins anew.

With --json, one object: {\"feeds\":[{\"name\",\"namespace\",\"lag\",\"held_bytes\"}]}.";
