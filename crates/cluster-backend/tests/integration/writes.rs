//! Writes above level 0 on several nodes: bundles, offsets, uploads and long writes.

mod calls;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pentad_cluster_backend::Node;
use pentad_keyspace::{Batch, ErrorKind, Expect, Expiry, KeyRange, Keyspace, Result, Upload};
use pentad_testkit::eventually;
use pentad_testkit_nodes::Cluster;
use tokio::task::block_in_place;

use self::calls::{burst, commit, connect, pattern};
use crate::support::three;

fn has_uploads(node: &Node) -> bool {
    !node.store().unwrap().system_entries("raft/uploads/").unwrap().is_empty()
}

fn leader(trio: &Cluster) -> usize {
    trio.all().find_map(|node| node.status().leader_id).map_or(0, |id| id as usize - 1)
}

async fn tail(keyspace: &Arc<dyn Keyspace>) -> Result<u64> {
    let mut batch = Batch::new();
    batch.tail = true;
    Ok(keyspace.commit(batch).await?.tail)
}

fn send(upload: &mut Box<dyn Upload>, bytes: &[u8]) {
    block_in_place(|| upload.write(bytes)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_concurrent_writes_share_entries_also_under_the_next_leader() {
    let mut trio = three().await;
    let keyspace = connect((0..3).map(|number| trio.address(number))).await;
    for is_first in [true, false] {
        let entries = || trio.all().filter_map(|node| node.status().committed_index).max().unwrap();
        eventually("a hundred writes take few entries", async || {
            let before = entries();
            burst(&keyspace).await;
            entries() - before < 30
        })
        .await;
        if is_first {
            trio.kill(leader(&trio));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_survives_the_loss_of_the_leader_and_a_snapshot() {
    let mut trio = three().await;
    let keyspace = connect((0..3).map(|number| trio.address(number))).await;
    let value = pattern((9 << 20) + 5);
    let mut upload = keyspace.upload().unwrap();
    send(&mut upload, &value[..3 << 20]);
    // The next leader never hears from this member, and finds its level in the log.
    let lost = leader(&trio);
    trio.kill(lost);
    send(&mut upload, &value[3 << 20..7 << 20]);
    for number in 0..20 {
        commit(&keyspace, |batch| batch.put_hashed(number, vec![7])).await.unwrap();
    }
    for node in trio.all() {
        let index = node.snapshot().await.unwrap();
        eventually("the log is purged", async || node.status().purged_index.map(|at| at + 10) >= index).await;
    }
    trio.restart(lost).await;
    eventually("it has a snapshot", async || trio.node(lost).status().snapshots_installed > 0).await;
    send(&mut upload, &value[7 << 20..]);
    let staged = block_in_place(|| upload.finish()).unwrap();
    let before = tail(&keyspace).await.unwrap();
    commit(&keyspace, |batch| batch.put_content("a", staged.clone(), Expiry::Never)).await.unwrap();
    let stale =
        commit(&keyspace, |batch| batch.when_range(KeyRange::ALL, 0, 0).put_hashed(99, staged.clone()));
    assert!(!stale.await.unwrap().applied);
    commit(&keyspace, |batch| batch.put_hashed(99, staged)).await.unwrap();
    let after = tail(&keyspace).await.unwrap();
    assert_eq!(after - before, 2 * (16 + value.len() as u64) + 1 + 8);
    trio.agree().await;
    for node in trio.all() {
        let store = node.store().unwrap();
        assert!(
            *store.get("a").unwrap().unwrap() == value && *store.get_hashed(99).unwrap().unwrap() == value
        );
        assert!(!has_uploads(node));
        assert_eq!(tail(&node.keyspace()).await.unwrap(), after);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_upload_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path()).start().unwrap();
    let keyspace = node.keyspace();
    let mut upload = keyspace.upload().unwrap();
    send(&mut upload, &pattern(5 << 20));
    assert!(has_uploads(&node));
    drop(upload);
    eventually("it is discarded", async || !has_uploads(&node)).await;
    assert_eq!(tail(&keyspace).await.unwrap(), 0);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f14_a_write_beyond_a_message_is_one_commit_and_ends_where_a_directory_does() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path()).listen("127.0.0.1:0").start().unwrap();
    let own = connect([node.address().unwrap().to_string()]).await;
    let keyspace = own.open_namespace("long").await.unwrap();
    let (long, short) = (pattern(9 << 20), pattern(1 << 20));
    commit(&keyspace, |batch| batch.put("old", &long)).await.unwrap();
    let outcome = commit(&keyspace, |batch| {
        batch.ensure("old", Expect::Value(long.clone())).put_content("new", long.clone(), Expiry::Never);
        (0..64_u8).for_each(|key| _ = batch.put_content([key], short.clone(), Duration::from_secs(3_600)));
        batch.in_namespace("").put("last", "")
    });
    assert_eq!(outcome.await.unwrap().sequence, Some(2));
    let store = node.store().unwrap();
    let namespace = store.find_namespace("long").unwrap().unwrap();
    assert_eq!((store.len(), namespace.len()), (1, 66));
    assert!(
        *namespace.get("new").unwrap().unwrap() == long && *namespace.get([63]).unwrap().unwrap() == short
    );
    assert!(namespace.entry_info([63]).unwrap().unwrap().deadline.is_some() && !has_uploads(&node));

    let huge = Bytes::from(vec![0; (1 << 30) + 1]);
    let directory = pentad_local_backend::Directory::new(pentad_engine::Store::in_memory().unwrap());
    for values in [vec![huge.clone()], vec![huge.slice(1 << 29..); 2]] {
        let mut batch = Batch::new();
        values.into_iter().for_each(|value| _ = batch.put_content("k", value, Expiry::Never));
        let (error, expected) =
            (own.commit(batch.clone()).await.unwrap_err(), directory.commit(batch).await.unwrap_err());
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(&expected.to_string()), "{error} and {expected}");
    }
    node.shutdown().await;
}
