//! A running store in each backend.

use std::time::{Duration, Instant};

use pentad_any::keyspace::wait;
use pentad_any::{Client, Database, Options};
use pentad_cluster_backend::Node;
use pentad_traits::NodeStatus;
use tempfile::TempDir;

/// A time limit that only a hanging test reaches.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Directory,
    /// A single-node cluster, in this process.
    Node,
    /// The second of three nodes in this process.
    NodeOfThree,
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
            Self::Node => 1,
            Self::NodeOfThree | Self::ClientOfThree => 3,
            #[cfg(feature = "object")]
            Self::ServedBucket => 2,
            _ => 0,
        }
    }

    pub(crate) fn is_cluster(self) -> bool {
        self.nodes() > 0
    }
}

/// Waits until `done` is true.
pub(crate) fn until(subject: &str, mut done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !done() {
        assert!(began.elapsed() < TIMEOUT, "{subject}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

pub(crate) struct Site {
    place: Place,
    database: Option<Database>,
    nodes: Vec<Node>,
    addresses: Vec<String>,
    /// For the methods of a node that need a runtime.
    runtime: tokio::runtime::Runtime,
    directory: TempDir,
}

impl Site {
    pub(crate) fn start(place: Place) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut site =
            Self { place, database: None, nodes: Vec::new(), addresses: Vec::new(), runtime, directory };
        for number in 0..place.nodes() {
            let mut builder = site.builder(number).listen("127.0.0.1:0");
            if let Some(first) = site.addresses.first() {
                builder = builder.join(first);
            }
            let node = builder.start().unwrap();
            site.runtime.block_on(node.ready(TIMEOUT)).unwrap();
            site.addresses.push(node.address().unwrap().to_string());
            site.nodes.push(node);
        }
        site.open();
        until("all nodes vote", || {
            let nodes = wait(site.database().keyspace().members()).unwrap().nodes;
            nodes.iter().filter(|node| node.status == i32::from(NodeStatus::Active)).count() >= place.nodes()
        });
        site
    }

    fn builder(&self, number: usize) -> pentad_cluster_backend::NodeBuilder {
        #[cfg(feature = "object")]
        if self.place == Place::ServedBucket {
            let bucket = pentad_any::ObjectOptions::new()
                .shared(format!("file://{}", self.directory.path().display()));
            return Node::bucket_builder(bucket.unwrap(), pentad_cluster_backend::BucketRole::Writer)
                .threads(1);
        }
        Node::builder(self.directory.path().join(format!("node-{number}"))).threads(1)
    }

    pub(crate) fn address(&self) -> String {
        let path = self.directory.path().join("store").display().to_string();
        match self.place {
            Place::Directory => path,
            #[cfg(feature = "object")]
            Place::Bucket => format!("file://{path}"),
            _ => format!("pentad://{}", self.addresses.join(",")),
        }
    }

    fn open(&mut self) {
        self.database = Some(match self.place {
            Place::Node => Database::new(self.nodes[0].keyspace()),
            Place::NodeOfThree => Database::new(self.nodes[1].keyspace()),
            _ => Options::new().cluster(Client::builder().deadline(TIMEOUT)).open(self.address()).unwrap(),
        });
    }

    pub(crate) fn database(&self) -> Database {
        self.database.clone().expect("the store is open")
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
        for node in std::mem::take(&mut self.nodes) {
            self.runtime.block_on(node.shutdown());
        }
    }

    pub(crate) fn resume(&mut self) {
        for (number, address) in self.addresses.iter().enumerate() {
            let mut started = None;
            until("the files and the port of a node are free", || {
                started = self.builder(number).listen(address).start().ok();
                started.is_some()
            });
            self.nodes.extend(started);
        }
        self.nodes.iter().for_each(|node| self.runtime.block_on(node.ready(TIMEOUT)).unwrap());
        self.open();
    }

    /// Stops the leader permanently. The handle stays the same, unless it belonged to that node.
    pub(crate) fn lose_leader(&mut self) {
        let leader = |database: &Database| wait(database.keyspace().members()).ok()?.leader;
        let mut old = None;
        until("there is a leader", || {
            old = leader(&self.database());
            old.is_some()
        });
        let at =
            self.nodes.iter().position(|node| node.status().node.map(|node| node.node_id) == old).unwrap();
        self.runtime.block_on(self.nodes.remove(at).shutdown());
        if self.place == Place::NodeOfThree && at == 1 {
            self.open();
        }
        until("there is another leader", || leader(&self.database()).is_some_and(|new| Some(new) != old));
    }
}
