//! The options of a node, and its start.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use pentad_client::InterfaceLimits;
use pentad_client::security::{Credentials, NODE, Role, Security, check_address};
use pentad_engine::{Compression, Options, Retention};
use tokio::runtime::{Builder, Runtime};

use super::comparing;
use super::directory::DataDirectory;
use super::handle::Node;
use super::identity::{Identity, Me, Stage};
use super::read_index::ReadIndexes;
use super::shared::{Limits, Shared};
use super::steward;
use super::survivor::check_recovered;
use crate::error::{Error, ErrorKind, Result};
use crate::http;
use crate::peers;
use crate::raft::{GroupDirectory, LogSettings, Timing};
use crate::seams;
use crate::server::{self, ServiceLimits};

#[cfg(test)]
mod simulated;

/// How long a node that is its own cluster may take to become the leader.
const START_MAX: Duration = Duration::from_secs(30);

/// The options of a node, with working defaults.
#[derive(Clone, Debug)]
#[must_use = "a node runs when it is started"]
pub struct NodeBuilder {
    dir: PathBuf,
    listen: Option<String>,
    http: Option<String>,
    advertise: Option<String>,
    join: Vec<String>,
    waits: bool,
    is_new_cluster: bool,
    becomes_voter: bool,
    has_moved: bool,
    comparison: Option<Duration>,
    timing: Timing,
    limits: Limits,
    retention: Option<Retention>,
    compression: Compression,
    index_memory_bytes: Option<u64>,
    security: Security,
    threads: usize,
    interface: InterfaceLimits,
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
    /// page at `/`. Port 0 takes a free port; see [`Node::http_address`]. Off by default.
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

    /// Declares that the node has moved to another address with its directory. It keeps its id, and tells the
    /// other members its new address. If they have moved too, name one of them with [`NodeBuilder::join`].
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
    /// immediately. Other nodes have 64 additional connections, so that a crowd of clients cannot separate
    /// the nodes. Default: 512. Each connection needs a file descriptor, and so do the files of the node.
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

    /// See [`Options::compression`]. Nodes may differ in it, but all must know the option, because snapshots
    /// carry compressed values. The Raft log is not compressed.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// See [`Options::index_memory_bytes`].
    pub fn index_memory_bytes(mut self, bytes: u64) -> Self {
        self.index_memory_bytes = Some(bytes);
        self
    }

    /// The number of threads of the node's runtime. Default: one for each processor, 2 to 8.
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads.max(1);
        self
    }

    /// Starts the node on threads of its own, and blocks the calling thread until it has started.
    ///
    /// A cluster of one then accepts calls. In a new directory this takes three seconds; see
    /// [`NodeBuilder::new_cluster`]. A node that joins a cluster accepts calls once it is a member; see
    /// [`Node::ready`].
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: the address is reachable from other machines but there are no
    ///   certificates, the certificates are unusable, or an address has no port;
    /// - [`ErrorKind::Refused`]: another process runs the node;
    /// - [`ErrorKind::Mismatch`]: the directory or the address belongs to another node;
    /// - [`ErrorKind::Damaged`]: the log of a member is missing;
    /// - other kinds if a file or socket cannot be opened.
    pub fn start(self) -> Result<Node> {
        let credentials = Credentials::load(&self.security, Role::Node)
            .map_err(|text| Error::new(ErrorKind::InvalidInput, text))?;
        let is_encrypted = credentials.is_some();
        let addresses =
            self.listen.as_deref().map(|listen| addresses_of(listen, is_encrypted)).transpose()?;
        for address in self.join.iter().chain(&self.advertise) {
            peers::check_address(address).map_err(|text| Error::new(ErrorKind::InvalidInput, text))?;
        }
        let has_own_port = addresses.iter().flatten().any(|address| address.port() != 0);
        let directory = DataDirectory::open(&self.dir)?;
        let listener = addresses.as_deref().map(bind).transpose()?;
        let http = self.http.as_deref().map(http::bind).transpose()?;
        let http_bound = http.as_ref().and_then(|listener| listener.local_addr().ok());
        let address = self.address(listener.as_ref())?;
        if let Some(credentials) = credentials.as_ref().filter(|_| !address.is_empty()) {
            // The other nodes would refuse such a certificate.
            let checked = check_address(&credentials.directory().join(NODE), &address);
            checked.map_err(|text| Error::new(ErrorKind::InvalidInput, text))?;
        }
        // This comes first, because it frees the disk space that is reserved for the start.
        let mut options = Options::new().compression(self.compression);
        if let Some(bytes) = self.index_memory_bytes {
            options = options.index_memory_bytes(bytes);
        }
        let group = GroupDirectory::open_with(directory.group(), self.retention, options)?;
        let me = self.identity(&directory.identity(), &address)?;
        if let Some(credentials) = credentials {
            me.encrypts_with(credentials);
        }
        let runtime = self.runtime()?;
        let mut limits = self.limits;
        // A store that compresses writes other bytes than the log has.
        limits.log.one_copy &= self.compression == Compression::None;
        let shared = Shared::new(me, group, self.timing, limits)?;
        let interface = self.interface;
        let bound = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        if let Some(bound) = bound {
            shared.me.listens_on(bound.ip());
        }

        let (done, answer) = mpsc::sync_channel(1);
        let starting = Arc::clone(&shared);
        runtime.spawn(async move {
            // The caller's thread may be gone.
            drop(done.send(self.run(&starting, listener, http, has_own_port).await));
        });
        let broken_off = |_| Err(Error::new(ErrorKind::Stopped, "the start of the node was broken off"));
        if let Err(error) = answer.recv().unwrap_or_else(broken_off) {
            // The next attempt needs the port. Tokio forbids this wait on a worker of the caller's runtime.
            shared.begin_closing();
            let ending = std::thread::spawn(|| runtime.shutdown_timeout(Duration::from_secs(10)));
            ending.join().expect("ending a runtime does not panic");
            return Err(error);
        }
        Ok(Node::new(shared, runtime, directory, Bound { listen: bound, http: http_bound }, interface))
    }

    async fn run(
        self,
        shared: &Arc<Shared>,
        listener: Option<TcpListener>,
        http: Option<TcpListener>,
        has_own_port: bool,
    ) -> Result<()> {
        // No cluster can know a port that was chosen just now.
        let may_be_known = has_own_port && !self.is_new_cluster;
        shared.read_indexes.get_or_init(|| ReadIndexes::start(shared));
        // HTTP comes first, because it also reports why a node is not ready yet.
        if let Some(listener) = http {
            http::start(shared, listener)?;
        }
        if let Some(listener) = listener {
            server::start(shared, listener)?;
        }
        let stage = shared.me.now().stage;
        match stage {
            Stage::Waiting if !self.join.is_empty() => {
                let (shared, addresses, becomes_voter) =
                    (Arc::clone(shared), self.join.clone(), self.becomes_voter);
                seams::spawn(async move {
                    if let Err(error) = shared.join(&addresses, becomes_voter).await {
                        shared.fail(error);
                    }
                });
            }
            Stage::Waiting if self.waits => {}
            Stage::Founding if !shared.me.now().founders.is_empty() => {
                let shared = Arc::clone(shared);
                seams::spawn(async move {
                    if let Err(error) = shared.go_on_founding().await {
                        shared.fail(error);
                    }
                });
            }
            Stage::Waiting | Stage::Founding => {
                if stage == Stage::Waiting && may_be_known {
                    shared.listen_for_members().await?;
                }
                shared.found().await?;
            }
            Stage::Joined | Stage::Member | Stage::Recovering => {
                if !self.join.is_empty() {
                    tracing::info!(
                        node = shared.me.now().node_id,
                        "the node belongs to a cluster already, and joins no other"
                    );
                }
                shared.start_group().await?;
            }
        }
        self.settle_address(shared).await?;
        steward::start(shared);
        if let Some(pause) = self.comparison {
            seams::spawn(comparing::run(Arc::clone(shared), pause));
        }
        if may_be_known {
            let shared = Arc::clone(shared);
            seams::spawn(async move { shared.end_when_claimed().await });
        }
        Ok(())
    }

    /// Waits until a cluster of one has a leader, and updates its address. In a larger cluster, checks that
    /// the members know this node at its address.
    async fn settle_address(&self, shared: &Arc<Shared>) -> Result<()> {
        let Ok(group) = shared.group() else {
            return Ok(());
        };
        let me = shared.me.now();
        let members = group.known_members().await?;
        let known = members.iter().find(|member| member.id == me.node_id);
        let is_alone = members.len() == 1 && known.is_some();
        if !is_alone {
            if let Some(member) = known
                && member.address != me.address
            {
                if self.has_moved {
                    return shared.move_from(member, &self.join).await;
                }
                let text = format!(
                    "this is node {} of a cluster that knows it at {}, not at {}: is the directory a copy? Listen on that address, say \
                     --moved if the node has moved here, or remove the node from the cluster and add an empty directory",
                    me.node_id, member.address, me.address
                );
                return Err(Error::new(ErrorKind::Mismatch, text));
            }
            return Ok(());
        }
        if group.wait_for(START_MAX, crate::raft::State::is_leader).await.is_none() {
            let why = group.state().stopped.unwrap_or_else(|| "it does not say why".into());
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("the node does not lead its cluster of one: {why}"),
            ));
        }
        if known.is_some_and(|member| *member != me.as_member(true)) {
            group.set_member(me.as_member(true)).await?;
        }
        Ok(())
    }

    fn runtime(&self) -> Result<Runtime> {
        let built = Builder::new_multi_thread()
            .worker_threads(self.threads)
            .thread_name("pentad-node")
            .enable_all()
            .build();
        built.map_err(|error| Error::io("start the threads of the node", &error))
    }

    /// The address for other nodes; empty if they cannot reach this one.
    fn address(&self, listener: Option<&TcpListener>) -> Result<String> {
        let Some(listener) = listener else {
            return Ok(String::new());
        };
        if let Some(address) = &self.advertise {
            return Ok(address.clone());
        }
        let bound = listener.local_addr().map_err(|error| Error::io("look at the socket", &error))?;
        if bound.ip().is_unspecified() {
            let text = format!(
                "others cannot reach the node at {bound}, which stands for all addresses of this machine: say with --advertise by which HOST:PORT \
                 they do"
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(bound.to_string())
    }

    /// The identity in the file at `path`, or a new one.
    fn identity(&self, path: &seams::DiskPath, address: &str) -> Result<Arc<Me>> {
        let Some(me) = Me::load(path)? else {
            return Me::create(path, Identity::new(address.to_owned())?);
        };
        check_recovered(&me, &self.dir)?;
        // Whether a member may move is checked later, when its cluster is known.
        me.change(|me| {
            address.clone_into(&mut me.address);
            Ok(())
        })?;
        Ok(me)
    }
}

/// Resolves the addresses to listen on. Without encryption, none of them may be reachable from other
/// machines.
fn addresses_of(listen: &str, is_encrypted: bool) -> Result<Vec<SocketAddr>> {
    let refused =
        |why: String| Error::new(ErrorKind::InvalidInput, format!("cannot listen on {listen}: {why}"));
    let resolved = listen.to_socket_addrs().map_err(|error| refused(format!("{error}; say host:port")))?;
    let addresses: Vec<SocketAddr> = resolved.collect();
    match addresses.iter().find(|address| !is_encrypted && !address.ip().is_loopback()) {
        None => Ok(addresses),
        Some(beyond) => Err(refused(format!(
            "others reach {}, and without certificates (--certs) a node listens on 127.0.0.1 or [::1] only",
            beyond.ip()
        ))),
    }
}

/// Listens on an address of which other machines reach nothing without encryption.
pub(crate) fn listen_on(address: &str, is_encrypted: bool) -> Result<TcpListener> {
    bind(&addresses_of(address, is_encrypted)?)
}

fn bind(addresses: &[SocketAddr]) -> Result<TcpListener> {
    let failed = |error: std::io::Error| Error::io(format!("listen on {addresses:?}"), &error);
    let listener = TcpListener::bind(addresses).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok(listener)
}

/// The addresses that the node listens on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) listen: Option<SocketAddr>,
    pub(super) http: Option<SocketAddr>,
}
