//! The lifetime of leases. A slow machine only lengthens it, so the tests check lower bounds.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{TryStreamExt as _, stream};
use pentad_etcd::wire::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, lease_client::LeaseClient};
use pentad_keyspace::Batch;
use pentad_testkit::eventually;

use crate::support::{Served, get, put};

const ID: i64 = 7;
const TIME_TO_LIVE: Duration = Duration::from_secs(4);

/// Puts the key `a` with a lease. Repeats that if the lease expires first.
async fn lease_a_key(served: &Served) {
    let grant = LeaseGrantRequest { ttl: TIME_TO_LIVE.as_secs().cast_signed(), id: ID };
    eventually("the key has its lease", async || {
        LeaseClient::new(served.channel.clone()).lease_grant(grant).await.is_ok()
            && served.kv().put(PutRequest { lease: ID, ..put("a", "") }).await.is_ok()
    })
    .await;
}

async fn renew(served: &Served, times: usize) -> Vec<i64> {
    let requests = stream::iter(vec![LeaseKeepAliveRequest { id: ID }; times]);
    let answers = LeaseClient::new(served.channel.clone()).lease_keep_alive(requests).await.unwrap();
    answers.into_inner().map_ok(|answer| answer.ttl).try_collect().await.unwrap()
}

async fn until_the_key_is_gone(served: &Served) {
    eventually("the key is gone", async || {
        served.kv().range(get("a")).await.is_ok_and(|found| found.get_ref().count == 0)
    })
    .await;
}

#[tokio::test]
async fn renewals_of_a_lease_take_no_revision() {
    let served = Served::start().await;
    LeaseClient::new(served.channel.clone())
        .lease_grant(LeaseGrantRequest { ttl: 600, id: ID })
        .await
        .unwrap();
    assert_eq!(renew(&served, 1).await, [600]);
    let before = served.node.status().applied_sequence;
    assert_eq!(renew(&served, 10_000).await, [600; 10_000]);
    assert_eq!(served.node.status().applied_sequence, before);
    served.node.shutdown().await;
}

#[tokio::test]
async fn a_lease_outlives_an_outage_and_then_expires() {
    let (mut served, granted) = (Served::start().await, Instant::now());
    lease_a_key(&served).await;
    served.node.shutdown().await;
    let (was_alive, stopped) = (granted.elapsed() < TIME_TO_LIVE, Instant::now());
    served.restart_after(TIME_TO_LIVE).await;
    until_the_key_is_gone(&served).await;
    assert!(!was_alive || stopped.elapsed() >= 2 * TIME_TO_LIVE);
    assert_eq!(renew(&served, 1).await, [0]);
    served.node.shutdown().await;
}

/// The leader does not serve etcd here, so the followers choose the lessor among themselves.
#[tokio::test]
async fn a_renewal_on_any_node_outlives_the_lessor() {
    let directory = tempfile::tempdir().unwrap();
    let leader =
        pentad_cluster_backend::Node::builder(directory.path()).listen("127.0.0.1:0").start().unwrap();
    let mut nodes = Served::join_two(&leader).await;
    let mut renewed = Instant::now();
    lease_a_key(&nodes[0]).await;
    for turn in 0..6 {
        tokio::time::sleep(TIME_TO_LIVE / 3).await;
        let sent = Instant::now();
        if renew(&nodes[turn % 2], 1).await != [0] {
            renewed = sent;
        } else {
            assert!(renewed.elapsed() >= TIME_TO_LIVE);
        }
    }
    let lessor =
        leader.store().unwrap().find_namespace("etcd-leases").unwrap().unwrap().get("n").unwrap().unwrap()[7];
    nodes.sort_by_key(|served| served.node.status().node.unwrap().node_id == u32::from(lessor));
    nodes[1].node.shutdown().await;
    until_the_key_is_gone(&nodes[0]).await;
    assert!(renewed.elapsed() >= TIME_TO_LIVE);
    join_all([leader.shutdown(), nodes[0].node.shutdown()]).await;
}

/// That version gives the record a time to live, and deletes the keys after the record has expired.
#[tokio::test]
async fn leases_of_the_first_release_continue_or_lose_their_keys() {
    let served = Served::start().await;
    let (keys, mut batch, expired) = (served.node.keyspace(), Batch::new(), 8_i64.to_be_bytes());
    let record = [b"l", &ID.to_be_bytes()[..]].concat();
    let leases = keys.open_namespace("etcd-leases").await.unwrap();
    batch
        .put("a", "")
        .in_namespace("etcd-leases")
        .put("ka", expired)
        .put([b"a", &expired[..], b"a"].concat(), "");
    batch.put_expiring([b"l", &expired[..]].concat(), "1", Duration::from_millis(1));
    batch.put_expiring(&record, "600", Duration::from_secs(600));
    keys.commit(batch).await.unwrap();
    assert_eq!(renew(&served, 1).await, [600]);
    let info = leases.info(pentad_keyspace::Lookup::Key(&record), Default::default()).await.unwrap();
    assert_eq!(info.unwrap().deadline, None);
    until_the_key_is_gone(&served).await;
    served.node.shutdown().await;
}
