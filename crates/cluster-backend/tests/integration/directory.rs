//! F27: the directory of a running node is moved, replaced or removed.
//!
//! A node once wrote by path, so it put its snapshots and catalogs into the directory that had taken its place.

use std::fs;

use pentad_cluster_backend::Node;
use pentad_testkit::{eventually, read_tree};

use crate::support::{call, get, log, put, set, three};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f27_a_moved_node_goes_on_in_its_own_directory_and_spares_its_successor() {
    log();
    let root = tempfile::tempdir().unwrap();
    let [data, old, rebuilt] = ["data", "old", "rebuilt"].map(|name| root.path().join(name));
    let other = Node::builder(&rebuilt).start().unwrap();
    set(&other, "theirs", "1").await;
    other.shutdown().await;
    let node = Node::builder(&data).log_entries_kept(1).start().unwrap();
    set(&node, "before", "1").await;
    node.snapshot().await.unwrap();
    fs::rename(&data, &old).unwrap();
    fs::rename(&rebuilt, &data).unwrap();
    let successor = read_tree(&data);

    set(&node, "after", &"long".repeat(10_000)).await;
    assert!(node.snapshot().await.unwrap().is_some());
    node.shutdown().await;

    assert!(read_tree(&data) == successor, "the successor was changed");
    let node = Node::builder(&old).start().unwrap();
    assert!(get(&node, "before").await.is_some() && get(&node, "after").await.is_some());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f27_a_moved_leader_sends_its_snapshot() {
    let mut trio = three().await;
    trio.kill(2);
    for number in 0..2 {
        fs::rename(trio.path(number), trio.path(number).with_extension("moved")).unwrap();
    }
    for number in 0..300 {
        set(trio.node(0), &format!("key{number}"), "value").await;
    }
    for node in trio.all() {
        node.snapshot().await.unwrap();
    }
    let is_purged = |node: &Node| node.status().purged_index > Some(100);
    eventually("the logs are purged", async || trio.all().all(is_purged)).await;
    trio.restart(2).await;
    trio.agree().await;
    assert!(!trio.path(0).exists() && !trio.path(1).exists(), "a node made its old path again");
    assert!(trio.path(2).join("groups/0/store-0002").is_dir(), "the third node needed no snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f27_a_node_whose_log_was_removed_acknowledges_nothing_and_says_why() {
    log();
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    fs::create_dir_all(data.join("lost+found")).unwrap();
    let node = Node::builder(&data).start().unwrap();
    set(&node, "before", "1").await;
    fs::remove_file(data.join("groups/0/log/0000000000000001.log")).unwrap();
    call(&node, put("lost", "2")).await.unwrap_err();
    let cause = node.failed().await.to_string();
    assert!(cause.contains("was removed while it was open"), "{cause}");
}
