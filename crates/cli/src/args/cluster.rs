//! `--endpoints`, and the arguments of `serve` and `cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use pentad_keyspace::{Address, Consistency};

use super::Global;
use super::limits::LimitArgs;
use crate::error::{Failure, Result};

pub(super) const SERVE_AFTER_HELP: &str = "\
The store is the directory of a node: a replica of what the cluster holds, its Raft log, and who the node is. In a new directory
a cluster of one begins, unless --join or --wait says otherwise; a node that belongs to a cluster stays in it, whatever is said.
Before it begins a cluster the node listens for three seconds: if the members of another one know its address, its disk is lost or not
mounted, and it ends with a message that says what to do. --new-cluster begins at once.

  pentad serve --store n1 --listen 127.0.0.1:7420 --insecure
  pentad serve --store n2 --listen 127.0.0.1:7421 --join 127.0.0.1:7420 --insecure
  pentad serve --store n3 --listen 127.0.0.1:7422 --join 127.0.0.1:7420 --insecure

On several machines connections are encrypted: --certs names the directory that `pentad certs node` has made for the node.

  pentad serve --store n1 --listen 0.0.0.0:7420 --advertise 10.0.0.1:7420 --certs n1-certs

Nodes that join become voters by themselves when they have caught up. Three voters survive the loss of any one of them.

When the node can be reached, a line on standard output says where: \"listening on ADDR\", with --json {\"listening\": ADDR, \"node\": ID or
null}. The log goes to standard error; PENTAD_LOG says how much of it, as in PENTAD_LOG=debug. SIGTERM, SIGHUP and Ctrl-C pass the lead
on, and end the node when what is under way is done.";

pub(super) const CLUSTER_AFTER_HELP: &str = "\
Ask any node of the cluster: --endpoints 127.0.0.1:7420,127.0.0.1:7421. Changes go to the leader by themselves, one at a time.

With --json:
  status    one object: {\"id\", \"address\", \"role\", \"term\", \"leader\", \"leader_address\", \"last_log\", \"committed\", \"applied\",
            \"snapshot\", \"purged\", \"snapshots_installed\" (from other nodes since the start), \"sequence\", \"keys\", \"version\", \"member\",
            \"cluster\", \"differing\" (members whose replicas hold other entries),
            \"writable\": whether the cluster accepts writes, \"why_not\", \"warning\", \"versions\": {ID: the version of
            that member}}; null is not known
  members, and every change of them: a list of {\"id\", \"address\", \"role\": leader, follower, candidate or learner, \"status\": active,
            promotable or read-only, \"applied\", \"matched\", \"reachable\", \"version\", \"lag_ms\", \"problem\"}
  transfer  {\"leader\", \"address\"}
  snapshot  {\"index\"}
  recover   {\"node\", \"term\", \"last_log\", \"members\": [{\"id\", \"address\", \"voter\"}], \"recovered\"}";

const RECOVER_AFTER_HELP: &str = "\
Without --yes it says what the node has and what can be missing, and changes nothing. Run it on every node that is left, and recover the one
with the highest term, and of these the highest entry. The node keeps its id and everything that it has, and becomes a cluster of one with an id
of its own; the others join it with empty directories. Its backups may go on in the same directory.
A recovery that was broken off can be run again.

  pentad --store n3 cluster recover
  pentad --store n3 cluster recover --yes
  pentad serve --store n3 --listen 127.0.0.1:7422 --insecure";

/// Arguments of `serve`.
#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    /// A TOML file with these options; `pentad config --help` says more
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Host and port to listen on; port 0 takes a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7420")]
    pub(crate) listen: String,
    /// Host and port for metrics, health checks and the status page, as in 127.0.0.1:7520 [default: none of these]
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<String>,
    /// Host and port for clients of Redis, as in 127.0.0.1:6379 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) redis: Option<String>,
    /// Host and port for clients of etcd, as in 127.0.0.1:2379 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) etcd: Option<String>,
    /// Host and port for clients of d-engine, as in 127.0.0.1:9081 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) d_engine: Option<String>,
    /// Join the cluster of the node at this address; several may be named
    #[arg(long, value_name = "ADDR", value_delimiter = ',', conflicts_with = "wait")]
    pub(crate) join: Vec<String>,
    /// Stay a learner after joining
    #[arg(long, requires = "join")]
    pub(crate) learner: bool,
    /// In a new directory, wait to be added or made part of a new cluster
    #[arg(long)]
    pub(crate) wait: bool,
    /// In a new directory, begin a cluster at once, also where another cluster knows this address
    #[arg(long, conflicts_with_all = ["join", "wait"])]
    pub(crate) new_cluster: bool,
    /// Tell the other members that this one has moved to this address; with --join where they have moved as well
    #[arg(long, conflicts_with = "wait")]
    pub(crate) moved: bool,
    /// Take a snapshot after this many bytes of writes, and purge the log that it covers
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 20, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) snapshot_bytes: u64,
    /// Keep this many log entries that a snapshot covers, for nodes that lag a little
    #[arg(long, value_name = "ENTRIES", default_value_t = 10_000)]
    pub(crate) log_entries_kept: u64,
    /// Keep fewer of those entries if they take more than this many bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30)]
    pub(crate) log_bytes_kept: u64,
    /// Write long values to the log and again to the store, so that older nodes can read this one's snapshots
    #[arg(long)]
    pub(crate) two_copies: bool,
    /// The address by which clients and other nodes reach this one, where it listens on another, as on 0.0.0.0
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    /// Serve without encryption; only on this machine's own addresses
    #[arg(long)]
    pub(crate) insecure: bool,
    /// With --certs: also serve clients without a token; any client that reaches the node has full access
    #[arg(long, conflicts_with = "insecure")]
    pub(crate) no_tokens: bool,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
    /// The form of the log on standard error
    #[arg(long, value_enum, value_name = "FORM", default_value_t = LogForm::Text)]
    pub(crate) log: LogForm,
}

/// The consistency level of a read from a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Certainty {
    /// Everything that was acknowledged before; a majority confirms it
    Linearizable,
    /// The same, as long as the leader's lease holds
    Lease,
    /// The local state of the answering node; it may be stale, and needs no majority
    Eventual,
}

impl From<Certainty> for Consistency {
    fn from(certainty: Certainty) -> Self {
        match certainty {
            Certainty::Linearizable => Self::Linearizable,
            Certainty::Lease => Self::Lease,
            Certainty::Eventual => Self::Eventual,
        }
    }
}

/// How a node writes its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogForm {
    /// Lines for people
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
    /// Form a cluster from waiting nodes; the request goes to the first of them
    Bootstrap {
        /// Addresses of the first voters, as they listen
        #[arg(value_name = "ADDR", required = true)]
        addresses: Vec<String>,
    },
    /// Add a node that waits, as a learner; it becomes a voter when it has caught up
    Add {
        /// The address that it listens on
        #[arg(value_name = "ADDR")]
        address: String,
        /// Leave it a learner
        #[arg(long)]
        learner: bool,
    },
    /// Promote a learner to voter
    Promote {
        /// Its id
        id: u32,
    },
    /// Remove a member; a leader first transfers its leadership
    Remove {
        /// Its id
        id: u32,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// The id of the new leader [default: the most up-to-date voter]
        id: Option<u32>,
    },
    /// Have the first node that answers take a snapshot, and give up the log before it
    Snapshot,
    /// Make a new cluster of the stopped node that --store names, when the majority of its old one is lost for good
    #[command(after_help = RECOVER_AFTER_HELP)]
    Recover {
        /// Confirm the recovery; the node may lack writes that only the lost nodes had
        #[arg(long)]
        yes: bool,
    },
}

impl Global {
    /// Lets `--store pentad://…` stand for `--endpoints` in every verb.
    pub(crate) fn find_endpoints(&mut self) -> Result<()> {
        if let Some(Address::Cluster(endpoints)) = self.store.as_ref().map(Address::parse).transpose()?
            && self.endpoints.is_empty()
        {
            self.endpoints = endpoints;
        }
        Ok(())
    }

    /// The nodes of a cluster, if one was named in the place of a directory.
    pub(crate) fn endpoints(&self) -> Option<&[String]> {
        (!self.endpoints.is_empty()).then_some(&*self.endpoints)
    }

    /// Refuses a cluster in the place of files.
    ///
    /// # Errors
    ///
    /// [`Failure::Usage`] when one was named.
    pub(crate) fn check_no_endpoints(&self) -> Result<()> {
        if self.endpoints.is_empty() {
            return Ok(());
        }
        let text = "this is about the files of a store, so it is not done through --endpoints: run it on the machine that \
                    has them, with --store DIR";
        Err(Failure::Usage(text.to_owned()))
    }
}
