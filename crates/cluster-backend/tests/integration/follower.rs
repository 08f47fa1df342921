//! An embedded node that does not lead: the conformance suites, and reads while its replica lags behind.
//!
//! `conformance.rs` runs the suites of `KvBackend` and `ClientApi` on followers too.

use std::thread;
use std::time::Duration;

use pentad_cluster_backend::{ClientApi, ErrorKind, Node, StoreEngine};
use pentad_keyspace::{Interfaces, wait};
use pentad_testkit::{PATIENCE, free_address};
use pentad_testkit_nodes::Member;
use pentad_traits::conformance::{data_store_reader, data_store_writer, one_keyspace, store_engine};
use tokio::time::timeout;

use crate::links::Linked;
use crate::stores::Stores;
use crate::support::STEADY;

/// The link that carries the log to the second node. Without it, that node still forwards its writes.
const REPLICATION: (usize, usize) = (0, 1);
/// The time for a call that must not succeed.
const MOMENT: Duration = Duration::from_millis(200);

#[test]
fn the_reader_conforms_on_a_follower() {
    wait(data_store_reader::run_all(&Stores::followers()));
}

#[test]
fn the_writer_conforms_on_a_follower() {
    wait(data_store_writer::run_all(&Stores::followers()));
}

#[test]
fn store_engine_conforms_on_a_follower() {
    store_engine::run_all(&Stores::followers());
}

#[test]
fn the_traits_share_one_keyspace_on_a_follower() {
    wait(one_keyspace::run_all(&Stores::followers()));
}

/// Three nodes with the key `stock`, also in the namespace `shop`.
async fn three_with_stock() -> Linked {
    let linked = Linked::with_timing(STEADY).await;
    linked.trio.node(0).put("stock", "old").await.unwrap();
    shop(linked.trio.node(0)).await.put("stock", "old").await.unwrap();
    linked.trio.agree().await;
    linked
}

async fn shop(node: &Node) -> Interfaces {
    Interfaces(node.keyspace().open_namespace("shop").await.unwrap())
}

/// Regression: after a write through another trait, `StoreEngine` read a replica that had not applied it yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lacks_its_own_write_fails_its_reads_in_time() {
    pentad_testkit::needs_linux!("127.0.0.2");
    let linked = three_with_stock().await;
    let follower = linked.trio.node(1);
    let before = follower.current_sequence();
    linked.cut(&[REPLICATION]);

    // The write of another handle delays no read.
    linked.trio.node(0).put("stock", "foreign").await.unwrap();
    assert_eq!(StoreEngine::get(follower, b"stock").unwrap().unwrap(), b"old");

    follower.clone().put("stock", "own").await.unwrap();
    thread::scope(|scope| {
        scope.spawn(|| assert!(StoreEngine::get(follower, b"stock").unwrap_err().contains("own last write")));
        scope.spawn(|| follower.get_many(&[b"stock"]).unwrap_err());
        scope.spawn(|| follower.range_scan(b"", b"", 9, true).unwrap_err());
        scope.spawn(|| follower.get_batch(before + 2).unwrap_err());
        scope.spawn(|| follower.oldest_retained_batch().unwrap_err());
        scope.spawn(|| wait(follower.get_eventual("stock")).unwrap_err());
        scope.spawn(|| assert_eq!(follower.current_sequence(), before));
    });

    linked.heal();
    follower.ready(PATIENCE).await.unwrap();
    assert_eq!(follower.current_sequence(), before + 2);
    assert_eq!(StoreEngine::get(follower, b"stock").unwrap().unwrap(), b"own");
}

/// Regression: a follower still returned a key after its own delete. This delete takes no sequence, because another
/// node was faster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_never_reads_a_key_that_its_delete_found_absent() {
    pentad_testkit::needs_linux!("127.0.0.2");
    let linked = three_with_stock().await;
    let on_leader = shop(linked.trio.node(0)).await;
    let on_follower = shop(linked.trio.node(1)).await;
    linked.cut(&[REPLICATION]);
    on_leader.delete("stock").await.unwrap();
    on_follower.delete("stock").await.unwrap();

    let mut read = on_follower.get_eventual("stock");
    timeout(MOMENT, &mut read).await.expect_err("the read waits");
    linked.heal();
    assert_eq!(read.await.unwrap(), None);
}

/// Regression: `ready` returned as soon as the node knew a leader, whatever its replica had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_ready_only_with_the_data_of_its_cluster() {
    pentad_testkit::needs_linux!("127.0.0.2");
    let linked = three_with_stock().await;
    let follower = linked.trio.node(1);
    linked.cut(&[REPLICATION]);
    linked.trio.node(0).put("stock", "new").await.unwrap();
    assert_eq!(follower.ready(MOMENT).await.unwrap_err().kind(), ErrorKind::TimedOut);

    linked.heal();
    follower.ready(PATIENCE).await.unwrap();
    assert_eq!(StoreEngine::get(follower, b"stock").unwrap().unwrap(), b"new");
}

/// Regression: a new node was ready while it still copied the log, so its first scan was short.
#[tokio::test]
async fn a_new_node_has_all_keys_when_it_is_ready() {
    let first = Member::start(&|builder| builder.listen(free_address()).new_cluster()).await;
    for number in 0..100_u8 {
        first.put([number], vec![number; 50_000]).await.unwrap();
    }
    let address = first.address().unwrap().to_string();
    let second = Member::start(&|builder| builder.listen(free_address()).join(&address)).await;
    assert_eq!(second.range_scan(b"", b"", usize::MAX, true).unwrap().len(), 100);
}
