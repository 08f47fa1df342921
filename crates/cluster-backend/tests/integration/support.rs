//! Shared test support: nodes on free ports, and short forms of calls.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use pentad_client::wire::{self, call, operation, reply};
use pentad_cluster_backend::{Node, Timing};
use tracing_subscriber::EnvFilter;

/// Prints the log of the nodes, as `RUST_LOG` selects.
pub(crate) fn log() {
    let filter = EnvFilter::from_default_env();
    drop(tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init());
}

pub(crate) fn put(key: &str, value: &str) -> call::Kind {
    let put = wire::Put { key: text(key), value: text(value), expiry: None };
    write(vec![operation::Kind::Put(put)])
}

pub(crate) fn write(operations: Vec<operation::Kind>) -> call::Kind {
    let operations = operations.into_iter().map(|kind| wire::Operation { kind: Some(kind) }).collect();
    let write = wire::Write { operations, ..wire::Write::default() };
    call::Kind::Write(wire::WriteRequest { write: Some(write), request: None })
}

pub(crate) fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) async fn call(node: &Node, kind: call::Kind) -> Result<reply::Kind, wire::Failure> {
    match node.call(wire::Call { number: 1, timeout_ms: 0, kind: Some(kind) }).await.kind {
        Some(reply::Kind::Failure(failure)) => Err(failure),
        Some(kind) => Ok(kind),
        None => panic!("an answer has a kind"),
    }
}

/// Writes a value and returns the sequence.
pub(crate) async fn set(node: &Node, key: &str, value: &str) -> u64 {
    match call(node, put(key, value)).await {
        Ok(reply::Kind::Write(written)) => written.sequence.expect("a put takes a sequence"),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn get_at(
    node: &Node,
    key: &str,
    consistency: wire::Consistency,
) -> Result<Option<String>, wire::Failure> {
    let get = wire::GetRequest { key: text(key), consistency: consistency.into(), ..Default::default() };
    match call(node, call::Kind::Get(get)).await? {
        reply::Kind::Get(got) => Ok(got.value.map(|value| String::from_utf8(value.to_vec()).expect("text"))),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn get(node: &Node, key: &str) -> Option<String> {
    get_at(node, key, wire::Consistency::Linearizable).await.expect("a read that is answered")
}

/// A hash of everything that users see in the store of a node, with the last applied index. Equal on all
/// nodes at the same index.
pub(crate) fn digest(node: &Node) -> (Option<u64>, u64) {
    // A node that installs a snapshot closes the store that is being read, and continues with a new one.
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    loop {
        let store = node.store().expect("a store");
        let applied = node.status().applied_index;
        match hash_of(&store) {
            Err(error)
                if error.kind() == pentad_engine::ErrorKind::Closed
                    && std::time::Instant::now() < deadline =>
            {
                std::thread::sleep(Duration::from_millis(10));
            }
            hash => return (applied, hash.expect("a readable store")),
        }
    }
}

fn hash_of(store: &pentad_engine::Store) -> pentad_engine::Result<u64> {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        hash = (hash ^ 0xff).wrapping_mul(0x0100_0000_01b3);
    };
    add(&store.sequence().0.to_be_bytes());
    add(&store.now().0.to_be_bytes());
    let mut keyspaces = vec![(String::new(), store.own_keyspace())];
    for name in store.namespaces() {
        // A namespace may be dropped in the meantime.
        keyspaces.extend(store.find_namespace(&name)?.map(|keyspace| (name, keyspace)));
    }
    for (name, keyspace) in keyspaces {
        add(name.as_bytes());
        for row in keyspace.range::<&[u8]>(..) {
            let (key, value) = row?;
            add(&key);
            add(&value);
            // A key may expire in the meantime.
            let Some(info) = keyspace.entry_info(&key)? else { continue };
            add(format!("{} {:?} {:?}", info.sequence, info.checksum, info.deadline).as_bytes());
            add(format!("{:?} {:?}", info.created, info.versions).as_bytes());
        }
    }
    for (key, value) in store.system_entries("raft/")? {
        add(&key);
        add(&value);
    }
    Ok(hash)
}

/// Waits until `done` is true; fails after `limit`.
pub(crate) async fn until(what: &str, limit: Duration, mut done: impl AsyncFnMut() -> bool) {
    let end = tokio::time::Instant::now() + limit;
    while !done().await {
        assert!(tokio::time::Instant::now() < end, "{what}: not within {limit:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Three nodes of one cluster. Their directories stay when nodes are dropped.
pub(crate) struct Trio {
    dir: tempfile::TempDir,
    nodes: [Option<Node>; 3],
    addresses: Vec<String>,
    timing: Timing,
    connections_max: usize,
}

impl Trio {
    /// Starts one node, lets the others join, and waits until all three are voters.
    pub(crate) async fn start() -> Self {
        Self::start_with(Timing::default()).await
    }

    pub(crate) async fn start_with(timing: Timing) -> Self {
        Self::start_as(timing, 512).await
    }

    /// Limits the number of connections of each node.
    pub(crate) async fn start_with_connections_max(connections_max: usize) -> Self {
        Self::start_as(Timing::default(), connections_max).await
    }

    async fn start_as(timing: Timing, connections_max: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut trio =
            Self { dir, nodes: [const { None }; 3], addresses: Vec::new(), timing, connections_max };
        for number in 0..3 {
            let mut builder = trio.builder(number, "127.0.0.1:0");
            if number > 0 {
                builder = builder.join(trio.address(0));
            }
            let node = builder.start().unwrap();
            trio.addresses.push(node.address().unwrap().to_string());
            // One after the other, so that their ids have this order.
            node.ready(Duration::from_secs(20)).await.unwrap();
            trio.nodes[number] = Some(node);
        }
        until("all three vote", Duration::from_secs(20), async || {
            let members = trio.node(0).members().await.unwrap().members;
            members.len() == 3 && members.iter().all(|member| member.role() != wire::Role::Learner)
        })
        .await;
        // A voter is listed from the first step of its promotion. Another change waits for the second step.
        trio.node(0).remove(u32::MAX).await.expect_err("there is no such member");
        trio
    }

    fn builder(&self, number: usize, listen: &str) -> pentad_cluster_backend::NodeBuilder {
        Node::builder(self.path(number))
            .listen(listen)
            .http("127.0.0.1:0")
            .log_entries_kept(10)
            .threads(2)
            .timing(self.timing)
            .connections_max(self.connections_max)
            .compare_replicas(Duration::from_millis(100))
    }

    pub(crate) fn path(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("node-{number}"))
    }

    pub(crate) fn address(&self, number: usize) -> String {
        self.addresses[number].clone()
    }

    pub(crate) fn node(&self, number: usize) -> &Node {
        self.nodes[number].as_ref().expect("it runs")
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    /// Drops a node without a shutdown.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number] = None;
    }

    /// Starts a node again in its directory and at its address.
    pub(crate) async fn restart(&mut self, number: usize) {
        let mut node = None;
        until("its files and its address are free", Duration::from_secs(20), async || {
            match self.builder(number, &self.address(number)).start() {
                Ok(started) => node = Some(started),
                Err(error) => println!("{error}"),
            }
            node.is_some()
        })
        .await;
        self.nodes[number] = node;
    }

    /// Copies the directory of a stopped node.
    pub(crate) fn copy(&self, from: usize, to: usize) -> bool {
        copy_dir(&self.path(from), &self.path(to)).is_ok()
    }

    /// Waits until all running nodes have the same state at the same index.
    pub(crate) async fn agree(&self) {
        until("all nodes have the same", Duration::from_secs(20), async || {
            let digests: Vec<_> = self.all().map(digest).collect();
            digests.iter().all(|digest| *digest == digests[0])
        })
        .await;
    }
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
