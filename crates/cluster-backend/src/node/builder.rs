//! `NodeBuilder`: the options of a node, with working defaults. `start.rs` starts the node.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use pentad_client::InterfaceLimits;
use pentad_client::security::Security;
use pentad_engine::{Compression, Retention};

use crate::raft::{LogSettings, Timing};
use crate::state::{Limits, ServiceLimits};

/// The options of a node, with working defaults.
#[derive(Clone, Debug)]
#[must_use = "a node runs when it is started"]
pub struct NodeBuilder {
    pub(super) dir: PathBuf,
    pub(super) listen: Option<String>,
    pub(super) http: Option<String>,
    pub(super) advertise: Option<String>,
    pub(super) join: Vec<String>,
    pub(super) waits: bool,
    pub(super) is_new_cluster: bool,
    pub(super) becomes_voter: bool,
    pub(super) has_moved: bool,
    pub(super) comparison: Option<Duration>,
    pub(super) timing: Timing,
    pub(super) limits: Limits,
    pub(super) retention: Option<Retention>,
    pub(super) compression: Compression,
    pub(super) index_memory_bytes: Option<u64>,
    pub(super) whole_history: bool,
    pub(super) bucket: Option<(std::sync::Arc<dyn pentad_keyspace::SharedBucket>, super::BucketRole)>,
    pub(super) security: Security,
    pub(super) threads: usize,
    pub(super) interface: InterfaceLimits,
}

impl NodeBuilder {
    pub(super) fn new(dir: PathBuf) -> Self {
        let threads = std::thread::available_parallelism().map_or(2, usize::from).clamp(2, 8);
        Self {
            dir,
            listen: None,
            http: None,
            advertise: None,
            join: Vec::new(),
            waits: false,
            is_new_cluster: false,
            becomes_voter: true,
            has_moved: false,
            comparison: Some(Duration::from_secs(10)),
            timing: Timing::default(),
            limits: Limits {
                snapshot_bytes: 256 << 20,
                log: LogSettings { kept: 10_000, kept_bytes: 1 << 30, one_copy: true },
                services: ServiceLimits::default(),
            },
            retention: None,
            compression: Compression::None,
            index_memory_bytes: None,
            whole_history: false,
            bucket: None,
            security: Security::default(),
            threads,
            interface: InterfaceLimits::default(),
        }
    }

    /// Serves clients and other nodes at `address` (`host:port`); port 0 takes a free port.
    ///
    /// Without [`NodeBuilder::security`] connections are neither encrypted nor authenticated, so the address
    /// must be 127.0.0.1 or \[::1\]. Without an address only this process can use the node, and it is a
    /// cluster of one.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = Some(address.into());
        self
    }

    /// Serves HTTP at `address` (`host:port`): `/metrics` for Prometheus, `/livez`, `/readyz`, and a status
    /// page at `/`. Port 0 takes a free port; see [`Node::http_address`](crate::Node::http_address).
    /// Off by default.
    ///
    /// These pages change nothing and contain no keys or values. But everyone who can reach the address sees
    /// the members and their load.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.http = Some(address.into());
        self
    }

    /// The address for other nodes and clients, if it differs from the one given to [`NodeBuilder::listen`].
    /// Required if the node listens on all addresses of its machine, 0.0.0.0 or \[::\].
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Encrypts connections with the certificates in a directory, as created by `pentad certs node`. Other
    /// nodes then have to present a certificate of the same CA, and clients a token; see
    /// [`NodeBuilder::without_tokens`].
    pub fn security(mut self, security: Security) -> Self {
        self.security = security;
        self
    }

    /// Serves clients without a token on encrypted connections too. Everyone who can reach the node may then
    /// do everything.
    pub fn without_tokens(mut self) -> Self {
        self.limits.services.asks_for_tokens = false;
        self
    }

    /// Joins the cluster of the node at `address`. Call this several times to name several nodes to ask. A
    /// node that already belongs to a cluster stays there.
    pub fn join(mut self, address: impl Into<String>) -> Self {
        self.join.push(address.into());
        self
    }

    /// With a new directory: waits for an invitation or a bootstrap, instead of founding a cluster.
    pub fn wait(mut self) -> Self {
        self.waits = true;
        self
    }

    /// With a new directory: founds a cluster at once.
    ///
    /// By default the node first waits three seconds for members of an existing cluster that know its
    /// address. If there are any, the node's disk was lost or is not mounted, and it must not found a second
    /// cluster. A node with port 0 or without an address skips this wait.
    pub fn new_cluster(mut self) -> Self {
        self.is_new_cluster = true;
        self
    }

    /// Whether a joining node is promoted to a voter when it has caught up. Default: true. Otherwise it stays
    /// a learner.
    pub fn becomes_voter(mut self, becomes_voter: bool) -> Self {
        self.becomes_voter = becomes_voter;
        self
    }

    /// Declares that the node has moved to another address with its directory. It keeps its id, and sends its
    /// new address to the other members. If they have moved too, name one of them with [`NodeBuilder::join`].
    /// Without this option a member at a new address is treated as a copy, and refused.
    pub fn moved(mut self) -> Self {
        self.has_moved = true;
        self
    }

    /// The timeouts of the consensus. Use the same for all nodes of a cluster.
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// How often this node compares a part of all replicas while it is the leader; `None` for never. Default:
    /// 10 s. A part has at most 4 MiB. The node logs replicas that differ, and lists them in its status.
    pub fn compare_replicas(mut self, every: impl Into<Option<Duration>>) -> Self {
        self.comparison = every.into();
        self
    }

    /// Takes a snapshot after this many bytes of writes, and purges the Raft log that it covers. Default: 256
    /// MiB. A node that returns after the log it needs was purged gets the snapshot. A restart does not
    /// replay the purged log.
    pub fn snapshot_bytes(mut self, bytes: u64) -> Self {
        self.limits.snapshot_bytes = bytes;
        self
    }

    /// The number of log entries that are kept although a snapshot covers them, for nodes that lag a little
    /// behind. Default: 10,000.
    pub fn log_entries_kept(mut self, entries: u64) -> Self {
        self.limits.log.kept = entries;
        self
    }

    /// Keeps fewer [entries](Self::log_entries_kept) if they take more than this many bytes. Default: 1 GiB.
    pub fn log_bytes_kept(mut self, bytes: u64) -> Self {
        self.limits.log.kept_bytes = bytes;
        self
    }

    /// Whether values of 8 KiB or more may be written only once: to the Raft log, where the store refers to
    /// them. Default: yes. This raises the format of the node, so say no while its cluster has older nodes.
    pub fn one_copy(mut self, one_copy: bool) -> Self {
        self.limits.log.one_copy = one_copy;
        self
    }

    /// How much of the batch log this node retains. `StoreEngine::get_batch`, change streams from an older
    /// sequence, and reads of older commits go back this far. The store records it. Default: the recorded
    /// retention, or else the last 64 MiB, or a 32nd of a disk below 2 GiB. Nodes may have different values, and
    /// a restart may change them.
    pub fn retention(mut self, retention: Retention) -> Self {
        self.retention = Some(retention);
        self
    }

    /// The maximum number of connections from clients and other nodes. The node closes further ones
    /// immediately. Other nodes have 64 additional connections, so that many clients cannot separate the
    /// nodes. Default: 4,096. Each connection needs a file descriptor, and so do the files of the node.
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.limits.services.connections = connections.max(1);
        self
    }

    /// The maximum number of concurrent streams and requests on one connection. Further ones wait. Default:
    /// 1,024.
    pub fn streams_max(mut self, streams: u32) -> Self {
        self.limits.services.streams = streams.max(1);
        self
    }

    /// The maximum bytes of unanswered calls from all clients together. Further calls wait. Default: 256 MiB;
    /// at least 64 MiB, the longest message.
    pub fn call_bytes_max(mut self, bytes: u64) -> Self {
        // The semaphore counts permits in 32 bits.
        self.limits.services.call_bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self
    }

    /// The maximum number of change streams. The node refuses further ones, and their clients try another
    /// node. Each stream keeps a part of the log from being dropped. Default: 1,024.
    pub fn watches_max(mut self, watches: usize) -> Self {
        self.limits.services.watches = watches;
        self
    }

    /// The maximum number of calls per second for each token. The node refuses further ones. A token that was
    /// silent may make the calls of one second at once. Default: no limit.
    pub fn calls_per_token_max(mut self, calls_per_second: u32) -> Self {
        self.limits.services.calls_per_token = NonZeroU32::new(calls_per_second);
        self
    }

    /// The maximum length of values for `KvBackend` on this handle, in bytes. Default and maximum: 1 GiB.
    pub fn kv_value_bytes_max(mut self, bytes: usize) -> Self {
        self.interface.kv_value_bytes_max = bytes.min(InterfaceLimits::default().kv_value_bytes_max);
        self
    }

    /// The maximum number of live keys in the store for `KvBackend` on this handle. Default: no limit.
    pub fn kv_keys_max(mut self, keys: u64) -> Self {
        self.interface.kv_keys_max = Some(keys);
        self
    }

    /// See [`Options::compression`](pentad_engine::Options::compression).
    /// Nodes may differ in it, but all must know the option, because snapshots
    /// carry compressed values. The Raft log is not compressed.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// See [`Options::index_memory_bytes`](pentad_engine::Options::index_memory_bytes).
    pub fn index_memory_bytes(mut self, bytes: u64) -> Self {
        self.index_memory_bytes = Some(bytes);
        self
    }

    /// See [`Options::whole_history`](pentad_engine::Options::whole_history). Clients of etcd need it to read and
    /// watch the revisions from before a restart.
    pub fn whole_history(mut self, whole: bool) -> Self {
        self.whole_history = whole;
        self
    }

    /// The number of threads of the node's runtime. Default: one for each processor, 2 to 8.
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads.max(1);
        self
    }
}
