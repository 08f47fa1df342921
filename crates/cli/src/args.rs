//! The verbs and options of the command line, as types for clap.
//!
//! `command::main` prepares a command in three steps, and then runs its `Verb`:
//!
//! 1. `Arguments::parse_or_exit` parses the line. Global options can appear before or after the verb.
//! 2. `Arguments::find_store` falls back on `PENTAD_STORE` if no option names a store.
//! 3. `Arguments::check_encryption_key` refuses a key that the verb would not use.
//!
//! The doc comments on clap's types and fields are the text of `--help`. The long texts are constants in the
//! child modules, which also have the arguments of the larger verbs, and further methods of `Arguments` (in
//! `parse` and `encryption`) and of `Global` (`cluster` has those for endpoints, and `typed` those for keys
//! and values).
//!
//! A verb that works in any place asks `Global::address` for its store. A verb that needs the files asks
//! `Global::store`, which accepts only a directory. A `pentad://` URL in `--store` also fills `endpoints`.

mod alignment;
mod backup;
mod bench;
mod bound;
mod cluster;
mod config;
mod copy;
mod encryption;
mod entries;
mod files;
mod help;
mod history;
mod limits;
mod namespaces;
mod parse;
mod reflow;
mod scan;
mod security;
pub(crate) mod settings;
mod size;
mod tables;
mod typed;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use pentad_engine::{Compression, Options};
use pentad_keyspace::{Address, KeyRange};

pub(crate) use self::alignment::AlignmentArgs;
pub(crate) use self::backup::{BackupArgs, BackupsArgs, RestoreArgs};
use self::bench::BENCH_AFTER_HELP;
pub(crate) use self::bench::{BenchArgs, KeyShape};
use self::bound::BOUND_AFTER_HELP;
pub(crate) use self::bound::BoundArgs;
use self::cluster::{CLUSTER_AFTER_HELP, SERVE_AFTER_HELP};
pub(crate) use self::cluster::{ClusterArgs, ClusterVerb, ConsistencyLevel, LogFormat, ServeArgs};
use self::config::CONFIG_AFTER_HELP;
pub(crate) use self::config::{CompletionsArgs, ConfigArgs, ConfigVerb};
use self::copy::COPY_AFTER_HELP;
pub(crate) use self::copy::CopyArgs;
#[cfg(not(feature = "object"))]
pub(crate) use self::encryption::EncryptionKey;
use self::encryption::KEY_AFTER_HELP;
#[cfg(feature = "object")]
pub(crate) use self::encryption::KeyVerb;
pub(crate) use self::encryption::{KeyArgs, KeyFile, unused_key};
use self::entries::parse_wait_time;
pub(crate) use self::entries::{DelArgs, ExpireArgs, IncrArgs, InfoArgs, PutArgs, TxnArgs};
pub(crate) use self::files::{ExportArgs, ImportArgs};
pub(crate) use self::history::{FeedsArgs, LogArgs, PruneArgs, UNDO_RULE, UndoArgs, WatchArgs};
pub(crate) use self::namespaces::NamespacesArgs;
pub(crate) use self::scan::{ScanArgs, key_range};
use self::security::{CERTS_AFTER_HELP, SecurityArgs, TOKEN_AFTER_HELP};
pub(crate) use self::security::{CertsArgs, CertsVerb, ScopeName, TokenArgs, TokenVerb, check_host};
pub(crate) use self::tables::{Codec, TableArgs, TablesArgs};
use crate::error::{Failure, Result};

/// A key-value store in a directory, a cluster or a bucket.
#[derive(Debug, Parser)]
#[command(name = "pentad", version = env!("PENTAD_VERSION"))]
#[command(after_help = help::GENERAL, subcommand_required = true)]
#[command(subcommand_value_name = "VERB", subcommand_help_heading = "Verbs")]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// Options of every verb.
#[derive(Args, Debug)]
#[command(next_help_heading = "Options of every verb")]
pub(crate) struct Global {
    /// The store: a directory, pentad://HOST:PORT,HOST:PORT or s3://BUCKET/PREFIX [also: PENTAD_STORE]
    #[arg(long, value_name = "DIR", global = true)]
    store: Option<PathBuf>,
    /// A cluster instead of a directory: the addresses of some nodes, HOST:PORT,HOST:PORT
    #[arg(long, value_name = "ADDRS", global = true, value_delimiter = ',', conflicts_with = "store")]
    endpoints: Vec<String>,
    /// Work on this namespace [default: the main keyspace]
    #[arg(long, value_name = "NAME", global = true)]
    namespace: Option<String>,
    /// How long to wait while another process has the store open, as in 30s or 5m; 0 does not wait
    #[arg(id = "lock_timeout", long = "wait", value_name = "TIME", global = true)]
    #[arg(value_parser = parse_wait_time, default_value = "10s")]
    pub(crate) lock_timeout: Duration,
    /// Write to a bucket at once, and shut out its writer if that still runs
    #[arg(long, global = true)]
    pub(crate) take_over: bool,
    /// Compress values with LZ4 from now on; the store records this
    #[arg(long, global = true, conflicts_with = "endpoints")]
    compress: bool,
    /// Switch the recorded compression off
    #[arg(long, global = true, conflicts_with_all = ["endpoints", "compress"])]
    no_compress: bool,
    /// Memory for the ordered index before it uses files [default: RAM/16, at most 512 MiB]
    #[arg(long, value_name = "BYTES", value_parser = size::bytes, global = true, conflicts_with = "endpoints")]
    pub(crate) index_memory_bytes: Option<u64>,
    /// Encrypt backups, or a store in a bucket, with the key in this file; see `pentad key`
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) encryption_key_file: Option<KeyFile>,
    /// Print results as JSON, one object on each line
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Read and print keys and values without \xNN escapes
    #[arg(long, global = true)]
    pub(crate) raw: bool,
    /// Read every \xNN and \\ in the keys and values of the command line
    #[arg(long, global = true, conflicts_with = "raw")]
    escaped: bool,
    #[command(flatten)]
    pub(crate) security: SecurityArgs,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Load files or rows into the store, and create it if necessary
    #[command(after_long_help = files::IMPORT, after_help = "More about the formats: pentad import --help")]
    Import(ImportArgs),
    /// Write the entries to files or rows
    #[command(after_long_help = files::EXPORT, after_help = "More about the formats: pentad export --help")]
    Export(ExportArgs),
    /// Copy a whole store between directories, clusters and buckets
    #[command(after_help = COPY_AFTER_HELP)]
    Copy(CopyArgs),
    /// Write the value of a key to standard output
    #[command(after_help = help::GET)]
    Get(GetArgs),
    /// Store a value under a key, and create the store if necessary
    #[command(after_help = help::PUT)]
    Put(PutArgs),
    /// Delete keys, all in one commit
    #[command(after_help = help::DEL)]
    Del(DelArgs),
    /// Show size, commit, checksum and deadline of an entry
    #[command(after_help = help::INFO)]
    Info(InfoArgs),
    /// Set or remove the time to live of an entry
    #[command(after_help = help::EXPIRE)]
    Expire(ExpireArgs),
    /// Add to a counter, and create the store if necessary
    #[command(after_help = help::INCR)]
    Incr(IncrArgs),
    /// Commit several changes together if conditions hold
    #[command(after_help = help::TXN)]
    Txn(TxnArgs),
    /// List entries in key order, one on each line: key, tab, value
    #[command(after_help = help::SCAN)]
    Scan(ScanArgs),
    /// List the retained commits
    #[command(after_help = help::LOG)]
    Log(LogArgs),
    /// Show the changes of each commit: keys, values and deletes
    #[command(after_help = help::WATCH)]
    Watch(WatchArgs),
    /// Restore the entries that a commit has deleted
    #[command(after_help = history::undo_help())]
    Undo(UndoArgs),
    /// List the named feeds with their lag and held bytes, or drop one
    #[command(after_help = history::FEEDS)]
    Feeds(FeedsArgs),
    /// Discard old commits, so that `compact` can free their space
    #[command(after_help = help::PRUNE)]
    Prune(PruneArgs),
    /// Show sizes and counts
    #[command(after_help = help::STATS)]
    Stats(StatsArgs),
    /// Show or set the size bound of the store, with or without eviction
    #[command(after_help = BOUND_AFTER_HELP)]
    Bound(BoundArgs),
    /// Read everything and check every checksum
    #[command(after_help = help::VERIFY)]
    Verify,
    /// Copy the intact data of a damaged store into a new store
    #[command(after_help = help::REPAIR)]
    Repair(RepairArgs),
    /// Rewrite the store without overwritten and deleted entries
    #[command(after_help = help::COMPACT)]
    Compact(CompactArgs),
    /// List the namespaces, or drop one
    #[command(after_help = help::NAMESPACES)]
    Namespaces(NamespacesArgs),
    /// List the typed tables with their key types, rows and bytes, or drop one
    #[command(after_help = help::TABLES)]
    Tables(TablesArgs),
    /// Add a backup of the store to a directory of backups
    #[command(after_help = help::BACKUP)]
    Backup(BackupArgs),
    /// List, verify or remove the backups in a directory
    #[command(after_help = help::BACKUPS)]
    Backups(BackupsArgs),
    /// Create a store from a backup, and verify all of it
    #[command(after_help = help::RESTORE)]
    Restore(RestoreArgs),
    /// Create or change the key that encrypts backups and buckets
    #[command(after_help = KEY_AFTER_HELP)]
    Key(KeyArgs),
    /// Serve a store, a bucket, or a node of a cluster
    #[command(after_help = SERVE_AFTER_HELP, arg = hidden_lock_timeout())]
    Serve(ServeArgs),
    /// Show the state of a cluster, and change its members
    #[command(after_help = CLUSTER_AFTER_HELP)]
    Cluster(ClusterArgs),
    /// Validate or show the settings of `serve`
    #[command(after_help = CONFIG_AFTER_HELP)]
    Config(ConfigArgs),
    /// Print shell completions
    Completions(CompletionsArgs),
    /// Create the certificates of a cluster
    #[command(after_help = CERTS_AFTER_HELP)]
    Certs(CertsArgs),
    /// Create, list and revoke client tokens
    #[command(after_help = TOKEN_AFTER_HELP)]
    Token(TokenArgs),
    /// Measure a disk or a cluster with the workloads of YCSB
    #[command(after_help = BENCH_AFTER_HELP)]
    Bench(BenchArgs),
}

/// How verbs that read open the store.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    /// Read the intact data of a damaged store; values may be older than the acknowledged ones
    #[arg(long)]
    pub(crate) damaged: bool,
    /// With --endpoints: linearizable, lease, or eventual (needs no majority, may be stale) [default: linearizable]
    #[arg(long, value_enum, value_name = "LEVEL", hide_possible_values = true)]
    pub(crate) consistency: Option<ConsistencyLevel>,
}

/// The commit at which a reading verb shows the store.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct AsOf {
    /// Read the store as of this commit, which must be in `log`
    #[arg(long, value_name = "SEQ", conflicts_with = "damaged", value_parser = parse_sequence)]
    pub(crate) at: Option<u64>,
}

fn parse_sequence(text: &str) -> std::result::Result<u64, &'static str> {
    text.parse().map_err(|_| "expected the sequence of a commit; `pentad log` shows each with its time")
}

/// The entries that `export` and `copy` take.
#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// Read the store as of this commit, which must be in `log`
    #[arg(long, value_name = "SEQ", value_parser = parse_sequence)]
    pub(crate) at: Option<u64>,
    /// Only keys with this prefix
    #[arg(long, value_name = "P")]
    pub(crate) prefix: Option<OsString>,
    /// Only keys from this one on
    #[arg(long, value_name = "K")]
    pub(crate) from_key: Option<OsString>,
    /// Only keys up to and including this one
    #[arg(long, value_name = "K")]
    pub(crate) to_key: Option<OsString>,
    /// Leave out the rows of typed tables
    #[arg(long)]
    pub(crate) skip_tables: bool,
    /// Take the typed tables that lie within the prefix or the range
    #[arg(long, conflicts_with = "skip_tables")]
    pub(crate) with_tables: bool,
}

impl Selection {
    /// The keys that all given options allow. An empty prefix counts as no prefix.
    pub(crate) fn range(&self, global: &Global) -> Result<KeyRange> {
        let prefix = global.key("prefix", self.prefix.as_deref())?.filter(|prefix| !prefix.is_empty());
        let from = global.key("--from-key", self.from_key.as_deref())?;
        let to = global.key("--to-key", self.to_key.as_deref())?;
        let is_all = prefix.is_none() && from.is_none() && to.is_none();
        Ok(if is_all { KeyRange::ALL } else { key_range(prefix, from, to) })
    }
}

/// Arguments of `get`.
#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    /// The key
    pub(crate) key: OsString,
    /// Read a typed table; commas separate the parts of the key
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    #[command(flatten)]
    pub(crate) as_of: AsOf,
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// Arguments of `stats`.
#[derive(Args, Debug)]
pub(crate) struct StatsArgs {
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// Arguments of `repair`.
#[derive(Args, Debug)]
pub(crate) struct RepairArgs {
    /// The directory of the new store; it must not exist
    pub(crate) new: PathBuf,
}

/// Arguments of `compact`.
#[derive(Args, Debug)]
pub(crate) struct CompactArgs {
    /// Discard the retained commits first, to free their space too
    #[arg(long)]
    pub(crate) prune: bool,
}

/// Keeps the global option `--wait` out of `serve`, which has a `--wait` of its own with another meaning.
/// clap does not add a global option to a verb that already has an option with the same id. So `serve` gets
/// this hidden option, which has the id of the global one.
fn hidden_lock_timeout() -> clap::Arg {
    clap::Arg::new("lock_timeout").long("wait-for-store").hide(true).value_parser(parse_wait_time)
}

impl Verb {
    /// Whether the verb takes its store from `--store` or `--endpoints`.
    fn needs_store(&self) -> bool {
        !matches!(
            self,
            Self::Copy(_)
                | Self::Backups(_)
                | Self::Key(_)
                | Self::Config(_)
                | Self::Completions(_)
                | Self::Certs(_)
        )
    }
}

impl Arguments {
    /// Takes the store from `PENTAD_STORE` among the environment's `variables`, if the verb needs a store and
    /// no option names one. If the store is a `pentad://` URL, its nodes become the endpoints.
    pub(crate) fn find_store(&mut self, variables: &[(OsString, OsString)]) -> Result<()> {
        if self.verb.needs_store() && !self.global.names_store() {
            self.global.store = settings::default_store(variables)?.map(PathBuf::from);
            // A benchmark would keep the writer of a bucket out, or push the older commits out of a cluster.
            if self.global.store.is_some() && matches!(self.verb, Verb::Bench(_)) {
                let text = "bench disturbs a store that is in use, so it ignores PENTAD_STORE; name a place with \
                            --store or --endpoints";
                return Err(Failure::Usage(text.to_owned()));
            }
        }
        self.global.find_endpoints()
    }
}

impl Global {
    /// Whether `--store` or `--endpoints` was given.
    pub(crate) fn names_store(&self) -> bool {
        self.store.is_some() || !self.endpoints.is_empty()
    }

    /// The store's directory, for a verb that works on its files.
    ///
    /// # Errors
    ///
    /// [`Failure::Usage`] if no store was named, or if the store is a cluster or a bucket.
    pub(crate) fn store(&self) -> Result<&Path> {
        if let Some(store) = &self.store
            && !matches!(Address::resolve(store)?, Address::Directory(_))
        {
            // The message shows only the scheme, because the rest of a URL can hold a secret.
            let scheme = store.to_string_lossy().split(':').next().unwrap_or_default().to_owned();
            return Err(Failure::Usage(format!(
                "this command works on the files of a store, so --store must name a directory, not a \
                 {scheme}:// URL; `pentad copy` copies a store from and to a URL"
            )));
        }
        self.check_no_endpoints()?;
        self.store.as_deref().ok_or_else(|| {
            let text = "no store was given; name a directory with --store DIR or PENTAD_STORE, or a cluster \
                 with --endpoints HOST:PORT,…";
            Failure::Usage(text.to_owned())
        })
    }

    /// The directory, the cluster or the bucket that `--store` or `--endpoints` names.
    ///
    /// # Errors
    ///
    /// [`Failure::Usage`] if no store was named, or if an option does not apply to that kind of store.
    pub(crate) fn address(&self) -> Result<Address> {
        let address = match (self.endpoints(), &self.store) {
            (Some(endpoints), _) => Address::Cluster(endpoints.to_vec()),
            (None, Some(store)) => Address::resolve(store)?,
            // `store` fails here, with the message that no store was given.
            (None, None) => Address::Directory(self.store()?.into()),
        };
        let has_directory_options = self.compression().is_some() || self.index_memory_bytes.is_some();
        if has_directory_options && !matches!(address, Address::Directory(_)) {
            let text = "--compress and --index-memory-bytes apply to a directory; for a cluster, give them to `serve`";
            return Err(Failure::Usage(text.to_owned()));
        }
        Ok(address)
    }

    /// The URL of the store, if it is on object storage.
    pub(crate) fn bucket(&self) -> Result<Option<String>> {
        if self.endpoints().is_some() {
            return Ok(None);
        }
        Ok(if let Address::Bucket(url) = self.address()? { Some(url) } else { None })
    }

    /// The options of the engine, for opening a directory. `join_shared` opens the store as shared if its
    /// last writer has done so. The command can then write beside the programs that share the store.
    pub(crate) fn options(&self) -> Options {
        let mut options = Options::new()
            .join_shared(true)
            .interrupted_by(crate::terminal::interrupt::requested)
            .lock_timeout(self.lock_timeout);
        if let Some(compression) = self.compression() {
            options = options.compression(compression);
        }
        if let Some(bytes) = self.index_memory_bytes {
            options = options.index_memory_bytes(bytes);
        }
        options
    }

    /// The compression that the user asked for. `None` keeps the setting that the store has recorded.
    pub(crate) fn compression(&self) -> Option<Compression> {
        if self.compress {
            Some(Compression::Lz4)
        } else if self.no_compress {
            Some(Compression::None)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests;
