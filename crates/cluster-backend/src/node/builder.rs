//! `NodeBuilder`: the options of a node, with working defaults.
//!
//! `Node::builder` creates the builder, and each method here sets one option. Options of the server in front
//! of the node are passed on to its `ServerBuilder`. `NodeBuilder::start`, in `start.rs`, reads the fields
//! and starts the node.
//!
//! A node with a new directory gets into a cluster by the first row that applies:
//!
//! | option | the node |
//! | --- | --- |
//! | `join` | asks those addresses for membership, or founds a cluster with them if all are empty |
//! | `wait` | waits for an invitation or a bootstrap |
//! | `new_cluster` | founds a cluster alone, at once |
//! | none of these | founds a cluster alone, after it has listened for a cluster that knows its address |

use std::path::PathBuf;
use std::time::Duration;

use pentad_engine::{Compression, Retention, SizeBound};
use pentad_protocol::InterfaceLimits;
use pentad_protocol::security::Security;
use pentad_server::{BucketRole, Server, ServerBuilder};

use crate::raft::{LogSettings, Timing};
use crate::state::Limits;

/// The options of a node, with working defaults.
///
/// # Disk space
///
/// A snapshot shares its files with the store, so it keeps the files that the store deletes later. The node
/// replaces the snapshot when such files exceed both a quarter of `--snapshot-bytes` and an eighth of the
/// store.
///
/// A follower that needs entries which the leader has purged receives a snapshot. `pentad cluster status`
/// counts these as `snapshots_installed`. Keeping more entries avoids such transfers, and takes more space.
///
/// An interrupted transfer resumes, and a newer snapshot reuses the files that have arrived. If a node
/// refuses a snapshot, the leader logs the reason and retries with growing pauses of up to a minute.
///
/// While values of 8 KiB or more make up most of the writes, a node writes them only once. Its store and its
/// Raft log then share files through hard links. Copy such a node with `cp -a` or `rsync -H`, or these files
/// take their space twice.
///
/// When the disk fills up:
///
/// - Below 256 MiB of free space, a node refuses all puts.
/// - Below 272 MiB, it begins to refuse all puts as soon as one put does not fit.
/// - With more space, the leader refuses only the put that does not fit, and its status does not change.
/// - Puts resume at 320 MiB, or at 256 MiB after a restart.
///
/// A small disk has a lower limit than 256 MiB. The other two levels lie a sixteenth and a quarter above
/// that limit.
///
/// # A disk that hangs
///
/// A node whose disk hangs logs that it is stalled, `/readyz` fails, and `pentad_raft_stalled_seconds` counts
/// up. The node does not lead while it is stalled, and `cluster transfer` refuses it as a target. It still
/// passes plain writes on to the leader, and answers eventual reads from its old data. After ten seconds it
/// refuses other reads and ends its watches, which Pentad's clients continue on another node. A client of
/// etcd gets "no leader", and must watch again.
#[derive(Clone, Debug)]
#[must_use = "a node runs when it is started"]
pub struct NodeBuilder {
    pub(super) dir: PathBuf,
    pub(super) server: ServerBuilder,
    /// The addresses at which a new node asks to join a cluster.
    pub(super) join: Vec<String>,
    /// Whether a new node waits for an invitation instead of founding a cluster.
    pub(super) waits: bool,
    /// Whether a new node founds a cluster without first listening for an existing one.
    pub(super) is_new_cluster: bool,
    pub(super) becomes_voter: bool,
    /// Whether a member may start at another address than its cluster knows.
    pub(super) has_moved: bool,
    /// The pause between two comparisons of the replicas; `None` turns them off.
    pub(super) comparison: Option<Duration>,
    pub(super) timing: Timing,
    /// When the node takes snapshots, and how much of the Raft log it keeps.
    pub(super) limits: Limits,
    // The next six fields are options of the store. `None` or `false` leaves the default.
    pub(super) retention: Option<Retention>,
    pub(super) compression: Option<Compression>,
    pub(super) index_memory_bytes: Option<u64>,
    pub(super) whole_history: bool,
    pub(super) size_bound: Option<SizeBound>,
    pub(super) segment_bytes: Option<u64>,
    /// Set if the node serves this bucket instead of a replica. It then has no directory and no Raft group.
    pub(super) bucket: Option<(std::sync::Arc<dyn pentad_keyspace::SharedBucket>, BucketRole)>,
}

impl NodeBuilder {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            server: Server::builder(),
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
            },
            retention: None,
            compression: None,
            index_memory_bytes: None,
            whole_history: false,
            size_bound: None,
            segment_bytes: None,
            bucket: None,
        }
    }

    /// Replaces all options of the server at once, so call this first.
    pub fn server(self, server: ServerBuilder) -> Self {
        Self { server, ..self }
    }

    /// See [`ServerBuilder::listen`]. Without an address only this process can use the node.
    pub fn listen(self, address: impl Into<String>) -> Self {
        Self { server: self.server.listen(address), ..self }
    }

    /// See [`ServerBuilder::http`].
    pub fn http(self, address: impl Into<String>) -> Self {
        Self { server: self.server.http(address), ..self }
    }

    /// See [`ServerBuilder::advertise`].
    pub fn advertise(self, address: impl Into<String>) -> Self {
        Self { server: self.server.advertise(address), ..self }
    }

    /// See [`ServerBuilder::security`].
    pub fn security(self, security: Security) -> Self {
        Self { server: self.server.security(security), ..self }
    }

    /// See [`ServerBuilder::without_tokens`].
    pub fn without_tokens(self) -> Self {
        Self { server: self.server.without_tokens(), ..self }
    }

    /// Joins the cluster of the node at `address`. Call this several times to name several nodes to ask.
    ///
    /// Give all nodes the same list, with the addresses of all. If every address answers as an empty node
    /// with that list, the first voter in the list founds the cluster. Otherwise the node joins the existing
    /// cluster. So a node needs no other settings after the loss of its disk.
    ///
    /// A node that already belongs to a cluster stays there. It refuses to start if the list reaches another
    /// cluster, and no other member of its own cluster.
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
    /// them. Default: true. Such references raise the format version of the node's files, so pass `false`
    /// while the cluster has nodes of older versions.
    pub fn one_copy(mut self, one_copy: bool) -> Self {
        self.limits.log.one_copy = one_copy;
        self
    }

    /// How much of the batch log, the sequence of past commits, this node retains. `StoreEngine::get_batch`,
    /// change streams from an older sequence, and reads of older commits go back this far.
    ///
    /// The store records the retention. Default: the recorded retention. Without one, the node retains the
    /// last 64 MiB, or a 32nd of its disk if that is smaller than 2 GiB. Nodes may have different values, and
    /// a restart may change them.
    pub fn retention(mut self, retention: Retention) -> Self {
        self.retention = Some(retention);
        self
    }

    /// See [`ServerBuilder::connections_max`].
    pub fn connections_max(self, connections: usize) -> Self {
        Self { server: self.server.connections_max(connections), ..self }
    }

    /// See [`ServerBuilder::streams_max`].
    pub fn streams_max(self, streams: u32) -> Self {
        Self { server: self.server.streams_max(streams), ..self }
    }

    /// See [`ServerBuilder::call_bytes_max`].
    pub fn call_bytes_max(self, bytes: u64) -> Self {
        Self { server: self.server.call_bytes_max(bytes), ..self }
    }

    /// See [`ServerBuilder::watches_max`].
    pub fn watches_max(self, watches: usize) -> Self {
        Self { server: self.server.watches_max(watches), ..self }
    }

    /// See [`ServerBuilder::calls_per_token_max`].
    pub fn calls_per_token_max(self, calls_per_second: u32) -> Self {
        Self { server: self.server.calls_per_token_max(calls_per_second), ..self }
    }

    /// The maximum length of values for `KvBackend` on this handle, in bytes. Default and maximum: 1 GiB.
    pub fn kv_value_bytes_max(mut self, bytes: usize) -> Self {
        self.server.limits.interface.kv_value_bytes_max =
            bytes.min(InterfaceLimits::default().kv_value_bytes_max);
        self
    }

    /// The maximum number of live keys in the store for `KvBackend` on this handle. Default: no limit.
    pub fn kv_keys_max(mut self, keys: u64) -> Self {
        self.server.limits.interface.kv_keys_max = Some(keys);
        self
    }

    /// See [`Options::compression`](pentad_engine::Options::compression). Nodes may use different settings.
    /// But all must run a version that supports compression, because snapshots carry compressed values. The
    /// Raft log is not compressed.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = Some(compression);
        self
    }

    /// See [`Options::index_memory_bytes`](pentad_engine::Options::index_memory_bytes).
    pub fn index_memory_bytes(mut self, bytes: u64) -> Self {
        self.index_memory_bytes = Some(bytes);
        self
    }

    /// See [`Options::whole_history`](pentad_engine::Options::whole_history). Clients of etcd need it to
    /// watch the revisions from before a restart.
    pub fn whole_history(mut self, whole: bool) -> Self {
        self.whole_history = whole;
        self
    }

    /// See [`Options::size_bound`](pentad_engine::Options::size_bound). The bound of the leader applies, so
    /// give every node the same one. The node records it. A server of a bucket refuses it.
    pub fn size_bound(mut self, bound: SizeBound) -> Self {
        self.size_bound = Some(bound);
        self
    }

    /// The size of segments, of the history and of the log between checkpoints, so that a test fills them
    /// soon.
    #[doc(hidden)]
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = Some(bytes);
        self
    }

    /// See [`ServerBuilder::threads`].
    pub fn threads(self, threads: usize) -> Self {
        Self { server: self.server.threads(threads), ..self }
    }
}
