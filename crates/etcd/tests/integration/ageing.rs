//! Space follows the live keys and the retention, and a full connection keeps working.

use futures_util::future::try_join_all;
use pentad_etcd::wire::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, WatchCreateRequest,
    lease_client::LeaseClient,
};
use pentad_keyspace::Batch;
use pentad_testkit::{PATIENCE, eventually};
use pentad_testkit_nodes::Member;
use tokio::time::timeout;

use crate::support::{Served, Watching, delete, end_of, everything, get, prefix, put};

async fn lease(served: &Served, id: i64, keys: impl IntoIterator<Item = impl AsRef<str>>) {
    LeaseClient::new(served.channel.clone()).lease_grant(LeaseGrantRequest { ttl: 6_000, id }).await.unwrap();
    for key in keys {
        served.kv().put(PutRequest { lease: id, ..put(key.as_ref(), "") }).await.unwrap();
    }
}

/// A lease used to keep two records of every key that it ever had.
#[tokio::test]
async fn f33_a_lease_forgets_the_keys_that_have_left_it() {
    let (served, mut batch) = (Served::start().await, Batch::new());
    lease(&served, 1, ["deleted", "foreign", "kept", "moved", "plain"]).await;
    lease(&served, 2, ["moved"]).await;
    served.kv().delete_range(delete("deleted")).await.unwrap();
    served.kv().put(put("plain", "")).await.unwrap();
    batch.delete("foreign");
    served.node.keyspace().commit(batch).await.unwrap();
    let records = served.node.store().unwrap().find_namespace("etcd-leases").unwrap().unwrap();
    eventually("the lessor, two leases and two attachments remain", async || records.len() == 7).await;
    for (key, id) in [("kept", 1), ("moved", 2), ("plain", 0)] {
        assert_eq!(served.kv().range(get(key)).await.unwrap().get_ref().kvs[0].lease, id);
    }
    served.node.shutdown().await;
}

/// Deleted keys used to count against the 4 MiB of an atomic revocation.
#[tokio::test]
async fn f33_only_the_present_keys_of_a_lease_split_its_revocation() {
    let served = Served::start().await;
    let long = || (0..70).map(|number| format!("k{number:060000}"));
    let revoke =
        async |id| LeaseClient::new(served.channel.clone()).lease_revoke(LeaseRevokeRequest { id }).await;
    lease(&served, 1, long().chain(["a".into(), "z".into()])).await;
    served.kv().delete_range(DeleteRangeRequest { range_end: end_of("k"), ..delete("k") }).await.unwrap();
    let mut watching = Watching::open(&served.channel, everything()).await.unwrap();
    assert!(watching.next().await.unwrap().created);
    revoke(1).await.unwrap();
    assert_eq!(watching.next().await.unwrap().events.len(), 2);
    drop(watching);
    lease(&served, 2, long()).await;
    revoke(2).await.unwrap();
    assert_eq!(served.kv().range(prefix("k")).await.unwrap().get_ref().count, 0);
    served.node.shutdown().await;
}

/// The history used to end after 64 MiB of replaced values, whatever the retention.
#[tokio::test]
async fn f33_a_large_delete_keeps_the_retained_revisions() {
    let all = pentad_cluster_backend::Retention::All;
    let served = Served::serve(Member::start(&|node| node.whole_history(true).retention(all)).await).await;
    let revision = served.kv().put(put("k", "old")).await.unwrap().get_ref().header.unwrap().revision;
    for number in 0..65 {
        served.kv().put(put(&format!("k{number}"), &"x".repeat(1 << 20))).await.unwrap();
    }
    let deleted =
        served.kv().delete_range(DeleteRangeRequest { range_end: end_of("k"), ..delete("k") }).await;
    let start_revision = deleted.unwrap().get_ref().header.unwrap().revision;
    served.kv().put(put("later", "")).await.unwrap();
    let old = served.kv().range(RangeRequest { revision, ..get("k") }).await.unwrap();
    assert_eq!(old.get_ref().kvs[0].value, "old");
    let request = WatchCreateRequest { key: "k".into(), start_revision, prev_kv: true, ..Default::default() };
    let mut watching = Watching::open(&served.channel, request).await.unwrap();
    assert!(watching.next().await.unwrap().created);
    assert_eq!(watching.next().await.unwrap().events[0].prev_kv.as_ref().unwrap().value, "old");
    served.node.shutdown().await;
}

/// After 1,024 streams, every further call of the connection used to wait for ever.
#[tokio::test]
async fn f33_a_full_connection_refuses_streams_and_answers_calls() {
    let served = Served::serve(Member::start(&|node| node.streams_max(65)).await).await;
    let (open, mut streams) = (|| Watching::open(&served.channel, Default::default()), Vec::new());
    for _ in 0..65 {
        for mut stream in timeout(PATIENCE, try_join_all((0..16).map(|_| open()))).await.unwrap().unwrap() {
            assert!(stream.next().await.unwrap().created);
            streams.push(stream);
        }
    }
    let refusal = timeout(PATIENCE, open()).await.unwrap().err().unwrap();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    served.kv().put(put("key", "")).await.unwrap();
    streams.pop();
    eventually("a closed stream makes room", async || open().await.is_ok()).await;
    served.node.shutdown().await;
}
