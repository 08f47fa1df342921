//! A running store in each backend.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pentad_any::Database;
use pentad_any::keyspace::wait;
use pentad_cluster_backend::{Node, NodeBuilder, Timing};
use pentad_server::Server;
use pentad_testkit::{PATIENCE, files_below, free_address, until};
use pentad_testkit_nodes::Cluster;
use tempfile::TempDir;

use crate::setup::Setup;

/// Many unoptimised nodes share the machine, and the default heartbeats would take much of it.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(500),
    election_min: Duration::from_millis(1_500),
    election_max: Duration::from_millis(2_500),
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Directory,
    /// A client of a server that shares its directory with other processes.
    ServedDirectory,
    /// A single-node cluster, in this process.
    Node,
    /// The second of three nodes in this process.
    NodeOfThree,
    /// A client of one node, which no election disturbs.
    Client,
    ClientOfThree,
    #[cfg(feature = "object")]
    Bucket,
    /// A client of a writer and a standby.
    #[cfg(feature = "object")]
    ServedBucket,
}

impl Place {
    fn nodes(self) -> usize {
        match self {
            Self::Node | Self::Client => 1,
            Self::NodeOfThree | Self::ClientOfThree => 3,
            #[cfg(feature = "object")]
            Self::ServedBucket => 2,
            _ => 0,
        }
    }

    pub(crate) fn is_cluster(self) -> bool {
        self.nodes() > 0 || self == Self::ServedDirectory
    }
}

pub(crate) struct Site {
    place: Place,
    pub(crate) setup: Setup,
    database: Option<Database>,
    nodes: usize,
    cluster: Cluster,
    served: Option<(Server, pentad_engine::Store)>,
    listen: String,
    /// For the methods of a node that need a runtime.
    runtime: tokio::runtime::Runtime,
    directory: TempDir,
}

impl Site {
    pub(crate) fn start(place: Place) -> Self {
        Self::with_setup(place, Setup::default())
    }

    pub(crate) fn with_setup(place: Place, setup: Setup) -> Self {
        Self::with_nodes(place, setup, place.nodes(), TIMING)
    }

    /// Its nodes keep their leader even on a very busy machine. The writer of a bucket has no standby, which would
    /// take over after a few seconds of silence.
    pub(crate) fn without_elections(place: Place) -> Self {
        let nodes = match place {
            #[cfg(feature = "object")]
            Place::ServedBucket => 1,
            _ => place.nodes(),
        };
        let timing =
            Timing { election_min: Duration::from_secs(10), election_max: Duration::from_secs(15), ..TIMING };
        Self::with_nodes(place, Setup::default(), nodes, timing)
    }

    fn with_nodes(place: Place, setup: Setup, nodes: usize, timing: Timing) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let options = |builder: NodeBuilder, _, address: &str| {
            #[cfg(feature = "object")]
            if place == Place::ServedBucket {
                use pentad_cluster_backend::BucketRole;
                let bucket =
                    pentad_any::ObjectOptions::new().shared(format!("file://{}", directory.path().display()));
                return Node::bucket_builder(bucket.unwrap(), BucketRole::Writer).listen(address).threads(1);
            }
            setup.node(builder, address).timing(timing)
        };
        let cluster = runtime.block_on(Cluster::start(nodes, &options));
        let mut site = Self {
            place,
            setup,
            database: None,
            nodes,
            cluster,
            served: None,
            listen: free_address(),
            runtime,
            directory,
        };
        site.open();
        site
    }

    /// The files of a directory or a bucket.
    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    /// The files of the store, or of all its nodes.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let nodes = (0..self.nodes).map(|number| self.cluster.path(number));
        nodes.chain([self.directory.path().into()]).flat_map(|path| files_below(&path)).collect()
    }

    pub(crate) fn address(&self) -> String {
        let path = self.path().display().to_string();
        match self.place {
            Place::Directory => path,
            Place::ServedDirectory => format!("pentad://{}", self.listen),
            #[cfg(feature = "object")]
            Place::Bucket => format!("file://{path}"),
            _ => format!("pentad://{}", self.cluster.addresses().join(",")),
        }
    }

    fn open(&mut self) {
        if self.place == Place::ServedDirectory {
            let opened = self.setup.options(Place::Directory).shared(true).open(self.path()).unwrap();
            let server = self.setup.server(&self.listen).start(opened.keyspace().clone()).unwrap();
            self.served = Some((server, opened.to_async().as_engine().unwrap().clone()));
        }
        self.database = Some(match self.place {
            Place::Node => Database::new(self.cluster.node(0).keyspace()),
            Place::NodeOfThree => Database::new(self.cluster.all().nth(1).unwrap().keyspace()),
            _ => self.setup.options(self.place).open(self.address()).unwrap(),
        });
    }

    pub(crate) fn database(&self) -> Database {
        self.database.clone().expect("the store is open")
    }

    /// Runs one round of a continuous backup in a node, as `serve --backup` does in the leader.
    pub(crate) fn back_up_node(&self, number: usize, to: &Path) {
        let node = pentad_any::BackupSubject::Keyspace(self.cluster.node(number).keyspace());
        let options = pentad_any::BackupOptions::new().target(self.setup.encryption());
        node.follow(to.as_ref(), &options).unwrap().stop().unwrap();
    }

    /// The engine of a directory, or of a node that has all commits.
    pub(crate) fn engine(&self) -> Option<pentad_engine::Store> {
        if let Some((_, store)) = &self.served {
            return Some(store.clone());
        }
        let Some(node) = self.cluster.all().next() else {
            return self.database().to_async().as_engine().cloned();
        };
        wait(node.keyspace().view(pentad_any::keyspace::At::NOW)).unwrap();
        Some(pentad_engine::Store::clone(&node.store().unwrap()))
    }

    /// A handle that writes to a served directory without its server.
    pub(crate) fn beside(&self) -> Option<Database> {
        Some(Database::new(std::sync::Arc::new(pentad_local_backend::Directory::new(
            self.served.as_ref()?.1.clone(),
        ))))
    }

    /// Closes the handle, so that another process can open the store. Nodes keep running.
    pub(crate) fn close(&mut self) {
        self.database.take().expect("the store is open").close().unwrap();
    }

    /// Stops the store or all its nodes, and starts them again.
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.resume();
    }

    pub(crate) fn stop(&mut self) {
        self.close();
        if let Some((server, store)) = self.served.take() {
            wait(server.shutdown());
            store.close().unwrap();
        }
        (0..self.nodes).for_each(|number| self.runtime.block_on(self.cluster.stop(number)));
    }

    pub(crate) fn resume(&mut self) {
        (0..self.nodes).for_each(|number| self.runtime.block_on(self.cluster.restart(number)));
        self.cluster.all().for_each(|node| self.runtime.block_on(node.ready(PATIENCE)).unwrap());
        self.open();
    }

    /// Drops a node without a shutdown, and starts it again.
    pub(crate) fn crash(&mut self, number: usize) {
        let number = number % self.nodes;
        self.close();
        self.cluster.kill(number);
        self.runtime.block_on(self.cluster.restart(number));
        self.runtime.block_on(self.cluster.node(number).ready(PATIENCE)).unwrap();
        self.open();
    }

    pub(crate) fn lead(&self, number: usize) {
        self.runtime.block_on(self.cluster.lead(number));
    }

    /// The node behind the handle of [`Place::NodeOfThree`]. If it has become the leader, it hands that role over.
    pub(crate) fn follower(&self) -> Option<&Node> {
        if self.place != Place::NodeOfThree {
            return None;
        }
        let node = self.cluster.node(1);
        if node.is_leader() {
            self.lead(0);
        }
        Some(node)
    }

    /// Stops the leader permanently. The handle stays the same, unless it belonged to that node.
    pub(crate) fn lose_leader(&mut self) {
        let leader = |database: &Database| wait(database.keyspace().members()).ok()?.leader;
        let old = until("there is a leader", || leader(&self.database()));
        let at = self
            .cluster
            .all()
            .position(|node| node.status().node.is_some_and(|node| node.node_id == old))
            .unwrap();
        self.runtime.block_on(self.cluster.stop(at));
        if self.place == Place::NodeOfThree && at == 1 {
            self.open();
        }
        until("there is another leader", || leader(&self.database()).is_some_and(|new| new != old));
    }
}
