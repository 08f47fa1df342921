//! The store of one measurement, and all that a pile keeps open in it.

use std::path::PathBuf;
use std::sync::Arc;

use pentad_any::{Durability, LocalOptions, Options, Snapshot, Store, Watch, engine};
use pentad_cluster_backend::Node;
use pentad_etcd::Etcd;
use pentad_server::Server;
use pentad_testkit::{PATIENCE, free_address};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::leases::Leases;
use crate::measures::file_sizes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Directory,
    /// A cluster of one node in this process.
    Node,
    /// Its objects are files, so its requests count as system calls.
    Bucket,
}

impl Place {
    /// A slow place divides its piles by this number. Its timers make as many times more work negligible.
    pub(super) fn slowness(self) -> u64 {
        if self == Self::Directory { 1 } else { 10 }
    }
}

/// Changes the options of a directory.
pub(super) type Tuning = fn(engine::Options) -> engine::Options;

pub(super) struct Site {
    pub(super) watches: Vec<Watch>,
    pub(super) snapshots: Vec<Snapshot>,
    pub(super) stream_writers: Vec<pentad_any::StreamWriter>,
    pub(super) staged: Vec<pentad_any::Staged>,
    pub(super) lease_ids: Vec<i64>,
    leases: Option<Leases>,
    server: Option<Server>,
    store: Option<Store>,
    node: Option<Node>,
    place: Place,
    tuning: Tuning,
    listen: String,
    runtime: Runtime,
    directory: TempDir,
}

impl Site {
    pub(super) fn start(place: Place, tuning: Tuning) -> Self {
        let mut site = Self {
            watches: Vec::new(),
            snapshots: Vec::new(),
            stream_writers: Vec::new(),
            staged: Vec::new(),
            lease_ids: Vec::new(),
            leases: None,
            server: None,
            store: None,
            node: None,
            place,
            tuning,
            listen: free_address(),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap(),
            directory: tempfile::tempdir().unwrap(),
        };
        site.open();
        site
    }

    pub(super) fn store(&self) -> &Store {
        self.store.as_ref().expect("the store is open")
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    pub(super) fn files(&self) -> u64 {
        file_sizes(&[self.path()]).len() as u64
    }

    pub(super) fn open(&mut self) {
        let options = Options::new().durability(Durability::Deferred);
        let store = match self.place {
            Place::Directory => {
                // By default, a store as small as these has no checkpoint, and its open reads the whole log.
                let local = LocalOptions::new()
                    .map_engine(|engine| (self.tuning)(engine.checkpoint_bytes(256 << 10)));
                Store::open_with(self.path(), &options.directory(local)).unwrap()
            }
            Place::Node => {
                let node =
                    Node::builder(self.path()).listen(&self.listen).threads(1).new_cluster().start().unwrap();
                self.runtime.block_on(node.ready(PATIENCE)).unwrap();
                Store::new(self.node.insert(node).keyspace())
            }
            Place::Bucket => Store::open(format!("file://{}", self.path().display())).unwrap(),
        };
        self.store = Some(store);
    }

    pub(super) fn close(&mut self) {
        self.watches.clear();
        self.snapshots.clear();
        self.stream_writers.clear();
        self.staged.clear();
        self.leases = None;
        if let Some(server) = self.server.take() {
            self.runtime.block_on(server.shutdown());
        }
        self.store.take().expect("the store is open").close().unwrap();
        if let Some(node) = self.node.take() {
            self.runtime.block_on(node.shutdown());
        }
    }

    pub(super) fn backups(&self) -> PathBuf {
        self.directory.path().join("backups")
    }

    pub(super) fn back_up(&self) {
        self.store().increment("backups", 1).unwrap();
        self.store().backup(self.backups()).unwrap();
    }

    /// Drops the history, and frees its space.
    pub(super) fn forget(&self) {
        self.store().prune(u64::MAX).unwrap();
        if self.place == Place::Node {
            Store::open(format!("pentad://{}", self.listen)).unwrap().compact().unwrap();
        } else {
            self.store().compact().unwrap();
        }
    }

    /// A client of etcd's protocol. The first call opens its port.
    pub(super) fn leases(&mut self) -> &mut Leases {
        let keyspace = Arc::clone(self.store().keyspace());
        self.leases.get_or_insert_with(|| {
            let address = if let Some(node) = &self.node {
                self.runtime.block_on(node.serve_protocol(&free_address(), Etcd::default())).unwrap()
            } else {
                let server = Server::builder().listen(&self.listen).threads(1).start(keyspace).unwrap();
                let server = self.server.insert(server);
                self.runtime.block_on(server.serve_protocol(&free_address(), Etcd::default())).unwrap()
            };
            Leases::connect(address)
        })
    }
}
