//! Starts a node: checks the options, opens the directory, starts the servers, and enters a cluster.
//!
//! Invariant: a failed start releases the ports and the directory, so the caller can try again at once.

use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use pentad_client::security::{Credentials, NODE, Role, check_address};
use pentad_engine::{Compression, Options};
use tokio::runtime::{Builder, Runtime};

use super::builder::NodeBuilder;
use super::directory::DataDirectory;
use super::handle::{Bound, Node};
use super::survivor::check_recovered;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{Identity, LocalNode, Stage};
use crate::maintenance::{replica_check, tasks};
use crate::membership::takeover;
use crate::raft::GroupDirectory;
use crate::state::{ReadIndexes, Shared, Storage};
use crate::transport::{addresses_of, bind};
use crate::{env, http, peers, server};

/// How long a node that is its own cluster may take to become the leader.
const START_MAX: Duration = Duration::from_secs(30);

impl NodeBuilder {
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
        let directory = self.bucket.is_none().then(|| DataDirectory::open(&self.dir)).transpose()?;
        let listener = addresses.as_deref().map(bind).transpose()?;
        let http = self.http.as_deref().map(http::bind).transpose()?;
        let http_bound = http.as_ref().and_then(|listener| listener.local_addr().ok());
        let address = self.address(listener.as_ref())?;
        if let Some(credentials) = credentials.as_ref().filter(|_| !address.is_empty()) {
            // The other nodes would refuse such a certificate.
            let checked = check_address(&credentials.directory().join(NODE), &address);
            checked.map_err(|text| Error::new(ErrorKind::InvalidInput, text))?;
        }
        let (shared, claim) = match (&self.bucket, &directory) {
            (Some((bucket, role)), _) => {
                self.open_bucket(bucket, *role, address).map(|(shared, claim)| (shared, Some(claim)))?
            }
            (None, directory) => {
                (self.open_directory(directory.as_ref().expect("it was opened above"), &address)?, None)
            }
        };
        if let Some(credentials) = credentials {
            shared.me.set_credentials(credentials);
        }
        let runtime = self.runtime()?;
        if let Some((server, claim)) = shared.bucket().zip(claim) {
            runtime.spawn(takeover::run(Arc::clone(&shared), Arc::clone(server), claim));
        }
        let interface = self.interface;
        let bound = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        if let Some(bound) = bound {
            shared.me.set_listen_address(bound.ip());
        }

        let (done, answer) = mpsc::sync_channel(1);
        let starting = Arc::clone(&shared);
        runtime.spawn(async move {
            // The caller's thread may be gone.
            drop(done.send(self.run(&starting, listener, http, has_own_port).await));
        });
        let broken_off = |_| Err(Error::new(ErrorKind::Stopped, "the start of the node was interrupted"));
        if let Err(error) = answer.recv().unwrap_or_else(broken_off) {
            // The next attempt needs the port. Tokio forbids this wait on a worker of the caller's runtime.
            shared.begin_closing();
            let ending = std::thread::spawn(|| runtime.shutdown_timeout(Duration::from_secs(10)));
            ending.join().expect("ending a runtime does not panic");
            return Err(error);
        }
        Ok(Node::new(shared, runtime, directory, Bound { listen: bound, http: http_bound }, interface))
    }

    fn open_directory(&self, directory: &DataDirectory, address: &str) -> Result<Arc<Shared>> {
        // This comes first, because it frees the disk space that is reserved for the start.
        let mut options = Options::new().compression(self.compression);
        options = options.whole_history(self.whole_history);
        if let Some(bytes) = self.index_memory_bytes {
            options = options.index_memory_bytes(bytes);
        }
        let group = GroupDirectory::open_with(directory.group(), self.retention, options)?;
        let me = self.identity(&directory.identity(), address)?;

        let mut limits = self.limits;
        // A store that compresses writes other bytes than the log has.
        limits.log.one_copy &= self.compression == Compression::None;
        Shared::new(me, Storage::Directory(group), self.timing, limits)
    }

    pub(super) async fn run(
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
            server::serve(shared, listener)?;
        }
        if shared.bucket().is_some() {
            return Ok(());
        }
        let stage = shared.me.now().stage;
        match stage {
            Stage::Waiting if !self.join.is_empty() => {
                let (shared, addresses, becomes_voter) =
                    (Arc::clone(shared), self.join.clone(), self.becomes_voter);
                env::spawn(async move {
                    if let Err(error) = shared.join(&addresses, becomes_voter).await {
                        shared.fail(error);
                    }
                });
            }
            Stage::Waiting if self.waits => {}
            Stage::Founding if !shared.me.now().founders.is_empty() => {
                let shared = Arc::clone(shared);
                env::spawn(async move {
                    if let Err(error) = shared.resume_founding().await {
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
                        "the node already belongs to a cluster, and joins no other"
                    );
                }
                shared.start_group().await?;
            }
        }
        self.settle_address(shared).await?;
        tasks::start(shared);
        if let Some(pause) = self.comparison {
            env::spawn(replica_check::run(Arc::clone(shared), pause));
        }
        if may_be_known {
            let shared = Arc::clone(shared);
            env::spawn(async move { shared.end_when_claimed().await });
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
                    "this is node {} of a cluster that knows it at {}, not at {}: is the directory a copy? \
                     Listen on that address, pass --moved if the node has moved here, or remove the node \
                     from the cluster and add an empty directory",
                    me.node_id, member.address, me.address
                );
                return Err(Error::new(ErrorKind::Mismatch, text));
            }
            return Ok(());
        }
        if group.wait_for(START_MAX, crate::raft::State::is_leader).await.is_none() {
            let why = group.state().stopped.unwrap_or_else(|| "no reason was given".into());
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("the node is the only member, but did not become the leader: {why}"),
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
        let bound =
            listener.local_addr().map_err(|error| Error::io("read the address of the socket", &error))?;
        if bound.ip().is_unspecified() {
            let text = format!(
                "others cannot reach the node at {bound}, which stands for all addresses of this machine: \
                 pass the HOST:PORT for other nodes with --advertise"
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(bound.to_string())
    }

    /// The identity in the file at `path`, or a new one.
    pub(super) fn identity(&self, path: &env::DiskPath, address: &str) -> Result<Arc<LocalNode>> {
        let Some(me) = LocalNode::load(path)? else {
            return LocalNode::create(path, Identity::new(address.to_owned())?);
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
