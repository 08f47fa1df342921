//! The arguments of `serve` and `cluster`, and the handling of the global option `--endpoints`.
//!
//! The file has three parts: the long texts that `--help` prints below the options, the types for clap, and
//! the methods of `Global` for `--endpoints`. The doc comments on clap's types and fields are also text of
//! `--help`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use pentad_keyspace::{Address, Consistency};

use super::limits::LimitArgs;
use super::{Global, size};
use crate::error::{Failure, Result};

pub(super) const SERVE_AFTER_HELP: &str = "\
If --store names an existing store, the server serves it as it is, and local programs can go on sharing it. --standalone
creates such a store, and `pentad cluster init` turns one into a node.

  pentad serve --store demo.pentad --listen 127.0.0.1:7420 --redis 127.0.0.1:6379 --insecure

Any other directory is a node's, and holds its replica, its Raft log and its identity. Give all nodes the same --join,
with the addresses of all. An empty node joins the cluster that it finds there. If all nodes are empty, the first founds it.

  pentad serve --store n1 --listen 127.0.0.1:7420 --join 127.0.0.1:7420,127.0.0.1:7421,127.0.0.1:7422 --insecure
  pentad serve --store n2 --listen 127.0.0.1:7421 --join 127.0.0.1:7420,127.0.0.1:7421,127.0.0.1:7422 --insecure
  pentad serve --store n3 --listen 127.0.0.1:7422 --join 127.0.0.1:7420,127.0.0.1:7421,127.0.0.1:7422 --insecure

A node that already belongs to a cluster stays in it, and refuses to start if --join reaches only another one. Without
--join or --wait, an empty node starts a single-node cluster. Before that it listens for three seconds. If members of an
existing cluster contact it, its disk is lost or not mounted, so it exits with instructions. --new-cluster skips this check.

Connections between machines are encrypted. --certs names the directory that `pentad certs node` created for the node.

  pentad serve --store n1 --listen 0.0.0.0:7420 --advertise 10.0.0.1:7420 --certs n1-certs

A joining node becomes a voter when it has caught up. Three voters survive the loss of any one of them.

If --store is the URL of a bucket, the server needs no disk. The first one writes, and further ones stand by.

  pentad serve --store s3://bucket/orders --listen 127.0.0.1:7420 --insecure

When the node is reachable, it prints \"listening on ADDR\" on standard output, or with --json {\"listening\": ADDR,
\"node\": ID or null}. The log goes to standard error; PENTAD_LOG sets its level, as in PENTAD_LOG=debug. On SIGTERM,
SIGHUP or Ctrl-C the node transfers leadership, finishes the requests in flight, and exits.";

pub(super) const CLUSTER_AFTER_HELP: &str = "\
Name any nodes of the cluster: --endpoints 127.0.0.1:7420,127.0.0.1:7421. Changes are sent to the leader, one at a time.

With --json:
  status    one object: {\"id\", \"address\", \"role\", \"term\", \"leader\", \"leader_address\", \"last_log\", \"committed\", \"applied\",
            \"snapshot\", \"purged\", \"snapshots_installed\" (from other nodes since the start), \"sequence\", \"keys\", \"version\", \"member\",
            \"cluster\", \"differing\" (members whose replicas hold other entries),
            \"writable\": whether the cluster accepts writes, \"why_not\", \"warning\", \"versions\": {ID: the version of
            that member}}; null means unknown
  members, and every membership change: a list of {\"id\", \"address\", \"role\": leader, follower, candidate or learner, \"status\": active,
            promotable or read-only, \"applied\", \"matched\", \"reachable\", \"version\", \"lag_ms\", \"problem\"}
  init      {\"changed\"}
  transfer  {\"leader\", \"address\"}
  snapshot  {\"index\"}
  recover   {\"node\", \"term\", \"last_log\", \"members\": [{\"id\", \"address\", \"voter\"}], \"recovered\"}";

/// The end of `pentad cluster init --help`.
const INIT_AFTER_HELP: &str = "\
Stop every program that has the store open. The command copies no data. Sequences, the batch log, namespaces, deadlines
and tokens stay. Afterwards programs connect to the cluster, and cannot open the directory. If the command is
interrupted, run it again.

  pentad --store orders.pentad cluster init
  pentad serve --store orders.pentad --listen 127.0.0.1:7420 --insecure
  pentad serve --store n2 --listen 127.0.0.1:7421 --join 127.0.0.1:7420 --insecure";

/// The end of `pentad cluster recover --help`.
const RECOVER_AFTER_HELP: &str = "\
Without --yes, the command shows the node's log position and the risks, and changes nothing. Run it on every surviving
node. Recover the node with the highest term; break a tie by the highest entry. The node keeps its id and its data, and
becomes a single-node cluster with a new cluster id. The other nodes join it with empty directories. Backups can
continue in the same directory. If a recovery is interrupted, run it again.

  pentad --store n3 cluster recover
  pentad --store n3 cluster recover --yes
  pentad serve --store n3 --listen 127.0.0.1:7422 --insecure";

/// Arguments of `serve`.
#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    /// A TOML file with these options; see `pentad config --help`
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Host and port to listen on; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7420")]
    pub(crate) listen: String,
    /// Host and port for metrics, health checks and the status page, as in 127.0.0.1:7520 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<String>,
    /// Host and port for Redis clients, as in 127.0.0.1:6379 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) redis: Option<String>,
    /// Host and port for etcd clients, as in 127.0.0.1:2379 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) etcd: Option<String>,
    /// Host and port for d-engine clients, as in 127.0.0.1:9081 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) d_engine: Option<String>,
    /// In a new directory, create a plain store instead of a node. An existing store is served without this
    #[arg(long)]
    pub(crate) standalone: bool,
    /// With a bucket: only read, and never take over from the writer
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Join the cluster of the nodes at these addresses; name all nodes, the same on each
    #[arg(long, value_name = "ADDR", value_delimiter = ',', conflicts_with = "wait")]
    pub(crate) join: Vec<String>,
    /// Stay a learner after joining
    #[arg(long, requires = "join")]
    pub(crate) learner: bool,
    /// In a new directory, wait to be added or made part of a new cluster
    #[arg(long)]
    pub(crate) wait: bool,
    /// In a new directory, start a cluster at once, even if another cluster knows this address
    #[arg(long, conflicts_with_all = ["join", "wait"])]
    pub(crate) new_cluster: bool,
    /// Report this node's new address to the other members; add --join if they have moved too
    #[arg(long, conflicts_with = "wait")]
    pub(crate) moved: bool,
    /// Take a snapshot after this many bytes of writes, and purge the log that it covers
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 20, value_parser = size::within::<u64>(1..=u64::MAX))]
    pub(crate) snapshot_bytes: u64,
    /// Keep this many log entries that a snapshot covers, for nodes that lag a little
    #[arg(long, value_name = "ENTRIES", default_value_t = 10_000)]
    pub(crate) log_entries_kept: u64,
    /// Keep fewer of those entries if they take more than this many bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30, value_parser = size::bytes)]
    pub(crate) log_bytes_kept: u64,
    /// Write long values to the log and again to the store, so that older nodes can read this one's snapshots
    #[arg(long)]
    pub(crate) two_copies: bool,
    /// The address that clients and other nodes connect to, if it differs from --listen (such as 0.0.0.0)
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    /// Serve without encryption; only on loopback addresses
    #[arg(long)]
    pub(crate) insecure: bool,
    /// With --certs: also serve clients without a token; any client that reaches the node has full access
    #[arg(long, conflicts_with = "insecure")]
    pub(crate) no_tokens: bool,
    #[command(flatten)]
    pub(crate) backup: super::backup::ServeBackupArgs,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
    /// The format of the log on standard error
    #[arg(long, value_enum, value_name = "FORM", default_value_t = LogFormat::Text)]
    pub(crate) log: LogFormat,
}

/// The consistency level of a read from a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConsistencyLevel {
    /// Sees every acknowledged write; a majority confirms the read
    Linearizable,
    /// The same, as long as the leader's lease holds
    Lease,
    /// The local state of the answering node; it may be stale, and needs no majority
    Eventual,
}

impl From<ConsistencyLevel> for Consistency {
    fn from(level: ConsistencyLevel) -> Self {
        match level {
            ConsistencyLevel::Linearizable => Self::Linearizable,
            ConsistencyLevel::Lease => Self::Lease,
            ConsistencyLevel::Eventual => Self::Eventual,
        }
    }
}

/// How a node writes its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

/// Arguments of `cluster`.
#[derive(Args, Debug)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    pub(crate) verb: ClusterVerb,
}

/// The subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Show the status of the first node that answers
    Status,
    /// List the members and their replication progress
    Members,
    /// Turn the closed store in --store into the first node of a new cluster
    #[command(after_help = INIT_AFTER_HELP)]
    Init,
    /// Form a cluster from waiting nodes; the request goes to the first of them
    Bootstrap {
        /// The listen addresses of the first voters
        #[arg(value_name = "ADDR", required = true)]
        addresses: Vec<String>,
    },
    /// Add a waiting node as a learner; it becomes a voter when it has caught up
    Add {
        /// The node's listen address
        #[arg(value_name = "ADDR")]
        address: String,
        /// Leave it a learner
        #[arg(long)]
        learner: bool,
    },
    /// Promote a learner to voter
    Promote {
        /// The node's id
        id: u32,
    },
    /// Remove a member; a leader first transfers its leadership
    Remove {
        /// The node's id
        id: u32,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// The id of the new leader [default: the most up-to-date voter]
        id: Option<u32>,
    },
    /// Take a snapshot on the first node that answers, and purge the log before it
    Snapshot,
    /// Turn the stopped node in --store into a new cluster, after the permanent loss of a majority
    #[command(after_help = RECOVER_AFTER_HELP)]
    Recover {
        /// Confirm the recovery; the node may lack writes that only the lost nodes had
        #[arg(long)]
        yes: bool,
    },
}

impl Global {
    /// If `--store` is a `pentad://` URL, copies its nodes into `endpoints`. Every verb then treats that URL
    /// like `--endpoints`.
    pub(crate) fn find_endpoints(&mut self) -> Result<()> {
        let Some(store) = &self.store else { return Ok(()) };
        if let Address::Cluster(endpoints) = Address::resolve(store)?
            && self.endpoints.is_empty()
        {
            self.endpoints = endpoints;
        }
        Ok(())
    }

    /// The nodes of a cluster, if one was named instead of a directory.
    pub(crate) fn endpoints(&self) -> Option<&[String]> {
        if self.endpoints.is_empty() { None } else { Some(self.endpoints.as_slice()) }
    }

    /// Rejects a cluster where a verb needs local files.
    ///
    /// # Errors
    ///
    /// [`Failure::Usage`] if a cluster was named.
    pub(crate) fn check_no_endpoints(&self) -> Result<()> {
        if self.endpoints.is_empty() {
            return Ok(());
        }
        let text = "this command works on the files of a store, not through --endpoints: run it on the machine \
             that has them, with --store DIR";
        Err(Failure::Usage(text.to_owned()))
    }
}
