//! The view that a request reads: without a history, and after an expiry.

use pentad_etcd::wire::lease_client::LeaseClient;
use pentad_etcd::wire::{LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest};
use pentad_testkit::eventually;

use crate::support::{Served, get, put};

/// Clients list further pages at the revision of the first page. After a restart or a prune, the next write made
/// that revision count as compacted.
#[tokio::test]
async fn f12_the_revision_of_a_first_page_stays_readable_without_a_history() {
    let served = Served::start().await;
    let mut kv = served.kv();
    kv.put(put("a", "1")).await.unwrap();
    served.node.keyspace().prune(u64::MAX).await.unwrap();
    let revision = kv.range(get("a")).await.unwrap().into_inner().header.unwrap().revision;
    kv.put(put("a", "2")).await.unwrap();
    let older = kv.range(RangeRequest { revision, ..get("a") }).await.unwrap().into_inner();
    assert_eq!(&older.kvs[0].value[..], b"1");
    served.node.shutdown().await;
}

/// Leases were read at the time of the last commit. A put with a lease that had expired since then ran into
/// conflicts until it gave up, and its client never learned that the lease was gone.
#[tokio::test]
async fn f17_a_lease_that_expired_after_the_last_commit_is_not_found() {
    let served = Served::start().await;
    let mut leases = LeaseClient::new(served.channel.clone());
    leases.lease_grant(LeaseGrantRequest { ttl: 1, id: 7 }).await.unwrap();
    let request = LeaseTimeToLiveRequest { id: 7, keys: false };
    eventually("the lease expires", async || {
        leases.lease_time_to_live(request).await.unwrap().get_ref().ttl == -1
    })
    .await;
    let refused = served.kv().put(PutRequest { lease: 7, ..put("a", "x") }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: requested lease not found");
    served.node.shutdown().await;
}
