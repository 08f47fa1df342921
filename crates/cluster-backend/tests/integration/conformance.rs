//! Runs the conformance suites with a single node, and with three nodes of a cluster in turn.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use pentad_client::wire;
use pentad_cluster_backend::Node;
use pentad_testkit::PATIENCE;
use pentad_testkit_nodes::Cluster;
use pentad_traits::StoreEngine as _;
use pentad_traits::conformance::client_api::{self, ClientApiFactory};
use pentad_traits::conformance::kv_backend::{self, KvBackendFactory, OptionLimits};
use pentad_traits::conformance::store_engine;
use pentad_traits::conformance::{Factory, Limits};

use crate::stores::{Stores, pass};
use crate::support::{STEADY, call, three, three_with, write};

#[test]
fn store_engine_conforms() {
    store_engine::run_all(&Stores::<Node>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn kv_backend_conforms() {
    kv_backend::run_all(&Stores::<Node>::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn client_api_conforms() {
    client_api::run_all(&Stores::<Node>::new()).await;
}

/// Three nodes of one cluster. Each new store is one of them, leader or follower, after all keys were
/// deleted. Reopening a store restarts its node.
struct Three {
    trio: tokio::sync::Mutex<Cluster>,
    next: AtomicU64,
}

impl Three {
    fn new(trio: Cluster) -> Self {
        Self { trio: tokio::sync::Mutex::new(trio), next: AtomicU64::new(0) }
    }

    fn number_of(trio: &Cluster, node: &Node) -> usize {
        let same = |number: &usize| trio.node(*number).address() == node.address();
        (0..3).find(same).expect("a node of ours")
    }
}

impl Factory for Three {
    type Store = Node;

    async fn create(&self) -> Node {
        let trio = self.trio.lock().await;
        let number = self.next.fetch_add(1, Ordering::Relaxed) % 3;
        let node = trio.node(usize::try_from(number).unwrap()).clone();
        let everything = wire::operation::Kind::DeleteRange(wire::DeleteRange { bounds: None });
        call(&node, write(vec![everything])).await.unwrap();
        trio.agree().await;
        node
    }

    async fn reopen(&self, store: Node) -> Node {
        let mut trio = self.trio.lock().await;
        let number = Self::number_of(&trio, &store);
        drop(store);
        trio.stop(number).await;
        trio.restart(number).await;
        let node = trio.node(number).clone();
        node.ready(PATIENCE).await.unwrap();
        node
    }

    async fn wait(&self, duration: Duration) {
        pass(duration, self.trio.lock().await.all().cloned().collect()).await;
    }

    fn limits(&self) -> Limits {
        Limits::CONTRACT
    }
}

impl KvBackendFactory for Three {
    async fn create_with_option_limits(&self, _: OptionLimits) -> Option<Node> {
        // These are limits of a handle; the tests with a single node check them.
        None
    }
}

impl ClientApiFactory for Three {
    fn is_local(&self) -> bool {
        false
    }

    async fn create_unanswered(&self) -> Option<Node> {
        None
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f16_f17_f18_kv_backend_conforms_on_three_nodes() {
    kv_backend::run_all(&Three::new(three().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f17_f19_client_api_conforms_on_three_nodes() {
    // On a busy machine the usual lease expires, and the leader rightly refuses a lease read.
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    client_api::run_all(&Three::new(trio)).await;
}

/// The synchronous methods block only the caller's thread, even if that is a worker of another runtime.
#[tokio::test]
async fn a_follower_reads_its_own_batches_on_a_worker_of_the_callers_runtime() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    let follower = trio.node(1);
    for number in 0..50_u64 {
        let pair = (Bytes::from(format!("k{number}")), Bytes::from_static(b"v"));
        let sequence = follower.put_batch(&[pair]).unwrap();
        assert!(follower.current_sequence() >= sequence);
        assert_eq!(
            pentad_traits::StoreEngine::get(follower, format!("k{number}").as_bytes()).unwrap().as_deref(),
            Some(&b"v"[..])
        );
        assert_eq!(follower.get_batch(sequence).unwrap().unwrap().len(), 1);
    }
    let last = follower.current_sequence();
    assert_eq!(follower.prune_batch_log(last).unwrap(), last - 1);
    assert_eq!(follower.oldest_retained_batch().unwrap(), Some(last));
    trio.agree().await;
}
