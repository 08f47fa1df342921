//! The factory for all conformance suites. Each store is a cluster of one, used as a node or through a client,
//! or a node that follows such a cluster.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use pentad_client::Client;
use pentad_cluster_backend::{Node, NodeBuilder};
use pentad_keyspace::{Batch, Consistency, Keyspace, key_hash, wait};
use pentad_testkit::{PATIENCE, free_address, until};
use pentad_testkit_nodes::Member;
use pentad_traits::conformance::client_api::ClientApiFactory;
use pentad_traits::conformance::kv_backend::{KvBackendFactory, OptionLimits};
use pentad_traits::conformance::store_engine::StoreEngineFactory;
use pentad_traits::conformance::{DataStoreFactory, Factory, Limits};
use pentad_traits::{AsyncDataStoreReader, AsyncDataStoreWriter, ClientApi, KvBackend, StoreEngine};

/// A handle of a cluster of one.
pub(crate) trait Handle:
    AsyncDataStoreReader<EntryHandleType = bytes::Bytes>
    + AsyncDataStoreWriter<DataStoreType = Self>
    + ClientApi
    + KvBackend
    + StoreEngine
    + Send
    + Sync
    + Sized
    + 'static
{
    const READS_IN_PLACE: bool;

    fn options(builder: NodeBuilder, limits: OptionLimits) -> NodeBuilder;

    async fn of(node: &Node, limits: OptionLimits) -> Self;

    fn keys(&self) -> Arc<dyn Keyspace>;
}

impl Handle for Node {
    const READS_IN_PLACE: bool = true;

    fn options(mut builder: NodeBuilder, limits: OptionLimits) -> NodeBuilder {
        if let Some(bytes) = limits.value_bytes_max {
            builder = builder.kv_value_bytes_max(bytes);
        }
        if let Some(keys) = limits.keys_max {
            builder = builder.kv_keys_max(keys as u64);
        }
        builder.threads(1)
    }

    async fn of(node: &Node, _: OptionLimits) -> Self {
        node.clone()
    }

    fn keys(&self) -> Arc<dyn Keyspace> {
        self.keyspace()
    }
}

impl Handle for Client {
    const READS_IN_PLACE: bool = false;

    fn options(builder: NodeBuilder, _: OptionLimits) -> NodeBuilder {
        builder.listen(free_address()).new_cluster().threads(2)
    }

    async fn of(node: &Node, limits: OptionLimits) -> Self {
        let (mut builder, addresses) =
            (Self::builder().deadline(PATIENCE), [node.address().unwrap().to_string()]);
        if let Some(bytes) = limits.value_bytes_max {
            builder = builder.kv_value_bytes_max(bytes);
        }
        if let Some(keys) = limits.keys_max {
            builder = builder.kv_keys_max(keys as u64);
        }
        match tokio::runtime::Handle::try_current() {
            Ok(_) => builder.connect(addresses).await.unwrap(),
            Err(_) => builder.connect_blocking(addresses).unwrap(),
        }
    }

    fn keys(&self) -> Arc<dyn Keyspace> {
        self.keyspace()
    }
}

pub(crate) struct Stores<H> {
    running: Mutex<Vec<Member>>,
    /// The leader of each running node, if the stores are followers.
    leaders: Option<Mutex<Vec<Member>>>,
    handle: PhantomData<H>,
}

impl Stores<Node> {
    /// Each store follows a leader of its own. It has no vote, so no restart makes it the leader.
    pub(crate) fn followers() -> Self {
        Self { leaders: Some(Mutex::default()), ..Self::new() }
    }
}

impl<H: Handle> Stores<H> {
    pub(crate) fn new() -> Self {
        Self { running: Mutex::default(), leaders: None, handle: PhantomData }
    }

    async fn start(&self, limits: OptionLimits) -> H {
        // No rule uses more than two stores at once, and idle nodes take processor time.
        if self.running.lock().unwrap().len() > 1 {
            let unused = self.running.lock().unwrap().remove(0);
            unused.shutdown().await;
            if let Some(leaders) = &self.leaders {
                let cluster = unused.keyspace().store_id();
                leaders.lock().unwrap().retain(|leader| leader.keyspace().store_id() != cluster);
            }
        }
        let Some(leaders) = &self.leaders else {
            return self.add(Member::start(&|builder| H::options(builder, limits)).await, limits).await;
        };
        let listening = |builder| H::options(builder, limits).listen(free_address());
        let leader = Member::start(&|builder| listening(builder).new_cluster()).await;
        let address = leader.address().unwrap().to_string();
        leaders.lock().unwrap().push(leader);
        let follower = Member::start(&|builder| listening(builder).join(&address).becomes_voter(false)).await;
        self.add(follower, limits).await
    }

    async fn add(&self, node: Member, limits: OptionLimits) -> H {
        let store = H::of(&node, limits).await;
        self.running.lock().unwrap().push(node);
        store
    }

    fn index_of(&self, store: &H) -> usize {
        let is_it = |node: &Member| node.keyspace().store_id() == store.keys().store_id();
        self.running.lock().unwrap().iter().position(is_it).expect("its node runs")
    }

    pub(crate) fn node_of(&self, store: &H) -> Node {
        let index = self.index_of(store);
        self.running.lock().unwrap()[index].clone()
    }

    fn compact_now(&self, store: &H) {
        self.node_of(store).store().unwrap().compact().unwrap();
    }
}

/// Lets time pass. A key expires only when a clock entry has been synced, so this also waits for those entries.
pub(crate) async fn pass(duration: Duration, nodes: Vec<Node>) {
    std::thread::sleep(duration);
    let now = UNIX_EPOCH.elapsed().unwrap().as_nanos();
    for node in nodes {
        // After this read a follower has all deadlines.
        node.keyspace().status(Consistency::Linearizable).await.unwrap();
        until("the keys expire", || {
            node.store().unwrap().next_deadline().is_none_or(|next| u128::from(next.0) > now)
        });
    }
}

fn put_expiring(store: &impl Handle, key: &[u8], value: &[u8], ttl: Duration) {
    let mut batch = Batch::new();
    batch.put_expiring(key, value, ttl);
    store.keys().commit_blocking(batch).unwrap();
}

impl<H: Handle> Factory for Stores<H> {
    type Store = H;

    async fn create(&self) -> H {
        self.start(OptionLimits::default()).await
    }

    async fn reopen(&self, store: H) -> H {
        let index = self.index_of(&store);
        drop(store);
        let mut node = self.running.lock().unwrap().remove(index);
        node.shutdown().await;
        node.resume();
        node.ready(PATIENCE).await.unwrap();
        self.add(node, OptionLimits::default()).await
    }

    async fn wait(&self, duration: Duration) {
        let nodes = self.running.lock().unwrap().iter().map(|node| Node::clone(node)).collect();
        pass(duration, nodes).await;
    }

    fn limits(&self) -> Limits {
        Limits::CONTRACT
    }
}

impl<H: Handle> KvBackendFactory for Stores<H> {
    async fn create_with_option_limits(&self, limits: OptionLimits) -> Option<H> {
        Some(self.start(limits).await)
    }
}

impl<H: Handle> ClientApiFactory for Stores<H> {
    fn is_local(&self) -> bool {
        false
    }

    async fn create_unanswered(&self) -> Option<H> {
        // The crate's own tests of the services cover a node that never responds.
        None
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

impl<H: Handle> StoreEngineFactory for Stores<H> {
    type Store = H;

    fn create(&self) -> H {
        wait(Factory::create(self))
    }

    fn reopen(&self, store: H) -> H {
        wait(Factory::reopen(self, store))
    }

    fn wait(&self, duration: Duration) {
        wait(Factory::wait(self, duration));
    }

    fn put_expiring(&self, store: &H, key: &[u8], value: &[u8], ttl: Duration) {
        put_expiring(store, key, value, ttl);
    }

    fn compact(&self, store: &H) {
        self.compact_now(store);
    }

    fn disk_bytes(&self, _: &H) -> Option<u64> {
        // The size includes the Raft log, which shrinks only after a snapshot.
        None
    }

    fn limits(&self) -> Limits {
        Limits::CONTRACT
    }
}
