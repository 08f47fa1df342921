//! Runs the suites of the two data store traits with a node and with its client, and the suite of `StoreEngine` with
//! the client. No test here has a runtime.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_keyspace::{Batch, Keyspace, key_hash, wait};
use pentad_traits::conformance::store_engine::{self, StoreEngineFactory};
use pentad_traits::conformance::{DataStoreFactory, Factory, Limits, data_store_reader, data_store_writer};
use pentad_traits::{AsyncDataStoreReader, AsyncDataStoreWriter};

/// A handle of a cluster of one.
trait Handle:
    AsyncDataStoreReader<EntryHandleType = bytes::Bytes>
    + AsyncDataStoreWriter<DataStoreType = Self>
    + Send
    + Sync
    + Sized
    + 'static
{
    const READS_IN_PLACE: bool;

    fn of(node: &Node) -> Self;

    fn keys(&self) -> std::sync::Arc<dyn Keyspace>;
}

impl Handle for Node {
    const READS_IN_PLACE: bool = true;

    fn of(node: &Node) -> Self {
        node.clone()
    }

    fn keys(&self) -> std::sync::Arc<dyn Keyspace> {
        self.keyspace()
    }
}

impl Handle for Client {
    const READS_IN_PLACE: bool = false;

    fn of(node: &Node) -> Self {
        let builder = Self::builder().deadline(Duration::from_secs(60));
        builder.connect_blocking([node.address().unwrap().to_string()]).unwrap()
    }

    fn keys(&self) -> std::sync::Arc<dyn Keyspace> {
        self.keyspace()
    }
}

struct Stores<H> {
    running: Mutex<Vec<Node>>,
    dir: tempfile::TempDir,
    next: AtomicU64,
    handle: std::marker::PhantomData<H>,
}

impl<H: Handle> Stores<H> {
    fn new() -> Self {
        let (running, next, handle) = Default::default();
        Self { running, dir: tempfile::tempdir().unwrap(), next, handle }
    }

    fn start(&self, path: std::path::PathBuf, address: &str) -> H {
        let node = Node::builder(path).listen(address).threads(1).start().unwrap();
        wait(node.ready(Duration::from_secs(30))).unwrap();
        let mut running = self.running.lock().unwrap();
        // No rule uses more than two stores at once, and idle nodes take processor time.
        if running.len() > 1 {
            wait(running.remove(0).shutdown());
        }
        running.push(node.clone());
        H::of(&node)
    }

    fn start_new(&self) -> H {
        self.start(self.dir.path().join(self.next.fetch_add(1, Ordering::Relaxed).to_string()), "127.0.0.1:0")
    }

    fn node_of(&self, store: &H) -> Node {
        let is_it = |node: &&Node| node.keyspace().store_id() == store.keys().store_id();
        self.running.lock().unwrap().iter().find(is_it).expect("its node runs").clone()
    }

    fn restart(&self, store: H) -> H {
        let node = self.node_of(&store);
        drop(store);
        self.running.lock().unwrap().retain(|other| other.directory() != node.directory());
        wait(node.shutdown());
        self.start(node.directory().to_owned(), &node.address().unwrap().to_string())
    }

    fn compact_now(&self, store: &H) {
        self.node_of(store).store().unwrap().compact().unwrap();
    }
}

/// The clock entry has to be synced before a key expires, while other tests run.
fn pass(duration: Duration) {
    std::thread::sleep(duration + Duration::from_millis(500));
}

fn put_expiring(store: &impl Handle, key: &[u8], value: &[u8], ttl: Duration) {
    let mut batch = Batch::new();
    batch.put_expiring(key, value, ttl);
    store.keys().commit_blocking(batch).unwrap();
}

impl<H: Handle> Factory for Stores<H> {
    type Store = H;

    async fn create(&self) -> H {
        self.start_new()
    }

    async fn reopen(&self, store: H) -> H {
        self.restart(store)
    }

    async fn wait(&self, duration: Duration) {
        pass(duration);
    }

    fn limits(&self) -> Limits {
        Limits::CONTRACT
    }
}

impl<H: Handle> DataStoreFactory for Stores<H> {
    fn key_hash(&self, key: &[u8]) -> u64 {
        key_hash(key)
    }

    async fn put_expiring(&self, store: &H, key: &[u8], value: &[u8], ttl: Duration) {
        put_expiring(store, key, value, ttl);
    }

    async fn compact(&self, store: &H) {
        self.compact_now(store);
    }

    async fn damage_payload(&self, _: H, _: &[u8]) -> Option<H> {
        // A node rebuilds its store from the Raft log when it starts.
        None
    }

    fn payload_alignment(&self) -> usize {
        1
    }

    fn reads_in_place(&self) -> bool {
        H::READS_IN_PLACE
    }
}

impl StoreEngineFactory for Stores<Client> {
    type Store = Client;

    fn create(&self) -> Client {
        self.start_new()
    }

    fn reopen(&self, store: Client) -> Client {
        self.restart(store)
    }

    fn wait(&self, duration: Duration) {
        pass(duration);
    }

    fn put_expiring(&self, store: &Client, key: &[u8], value: &[u8], ttl: Duration) {
        put_expiring(store, key, value, ttl);
    }

    fn compact(&self, store: &Client) {
        self.compact_now(store);
    }

    fn disk_bytes(&self, _: &Client) -> Option<u64> {
        // The size includes the Raft log, which shrinks only after a snapshot.
        None
    }

    fn limits(&self) -> Limits {
        Limits::CONTRACT
    }
}

#[test]
fn the_reader_conforms_on_a_node() {
    wait(data_store_reader::run_all(&Stores::<Node>::new()));
}

#[test]
fn the_writer_conforms_on_a_node() {
    wait(data_store_writer::run_all(&Stores::<Node>::new()));
}

#[test]
fn the_reader_conforms_over_the_network() {
    wait(data_store_reader::run_all(&Stores::<Client>::new()));
}

#[test]
fn the_writer_conforms_over_the_network() {
    wait(data_store_writer::run_all(&Stores::<Client>::new()));
}

#[test]
fn store_engine_conforms_over_the_network() {
    store_engine::run_all(&Stores::<Client>::new());
}

#[test]
fn the_current_sequence_never_falls() {
    use pentad_traits::StoreEngine;
    let stores = Stores::<Client>::new();
    let client = stores.start_new().with_deadline(Duration::from_millis(500));
    let node = stores.node_of(&client);
    let sequence = client.with_deadline(Duration::from_secs(60)).put_batch(&[]).unwrap();
    wait(node.shutdown());
    assert_eq!((node.current_sequence(), client.current_sequence()), (sequence, sequence));
}
