//! The calls that programs make: keys, the transactions of Kubernetes, watches and leases.

use pentad_cluster_backend::ClientApi as _;
use pentad_etcd::wire::compare::{CompareTarget, TargetUnion};
use pentad_etcd::wire::lease_client::LeaseClient;
use pentad_etcd::wire::range_request::SortTarget;
use pentad_etcd::wire::request_op::Request;
use pentad_etcd::wire::response_op::Response;
use pentad_etcd::wire::watch_client::WatchClient;
use pentad_etcd::wire::watch_request::RequestUnion;
use pentad_etcd::wire::{
    CompactionRequest, Compare, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use pentad_testkit::{PATIENCE, eventually};
use tokio_stream::StreamExt as _;

use crate::support::{Served, delete, end_of, get, prefix, put};

#[tokio::test]
async fn keys_have_the_revisions_that_made_and_changed_them() {
    let served = Served::start().await;
    let mut kv = served.kv();
    assert_eq!(kv.range(get("a")).await.unwrap().into_inner().header.unwrap().revision, 1);
    for (revision, value) in (2..).zip(["1", "2", "3"]) {
        assert_eq!(kv.put(put("a", value)).await.unwrap().into_inner().header.unwrap().revision, revision);
    }
    let found = kv.range(get("a")).await.unwrap().into_inner();
    let row = &found.kvs[0];
    assert_eq!((row.create_revision, row.mod_revision, row.version, &row.value[..]), (2, 4, 3, &b"3"[..]));
    let older = kv.range(RangeRequest { revision: 3, ..get("a") }).await.unwrap().into_inner();
    assert_eq!(&older.kvs[0].value[..], b"2");
    let future = kv.range(RangeRequest { revision: 9, ..get("a") }).await.unwrap_err();
    assert!(future.message().contains("future revision"), "{future}");
    kv.compact(CompactionRequest { revision: 4, physical: false }).await.unwrap();
    let compacted = kv.range(RangeRequest { revision: 3, ..get("a") }).await.unwrap_err();
    assert_eq!(compacted.message(), "etcdserver: mvcc: required revision has been compacted");
    assert_eq!(served.node.get("a").await.unwrap().as_deref(), Some(&b"3"[..]), "others read the same key");
    served.node.shutdown().await;
}

pub(crate) fn unchanged_since(key: &str, revision: i64) -> Compare {
    Compare {
        target: CompareTarget::Mod.into(),
        key: key.to_owned().into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}

pub(crate) fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// Kubernetes creates, updates and deletes by comparing the revision, and reads the key where that fails.
#[tokio::test]
async fn the_transactions_of_kubernetes_work() {
    let served = Served::start().await;
    let mut kv = served.kv();
    let key = "/registry/pods/default/a";
    let create = TxnRequest {
        compare: vec![unchanged_since(key, 0)],
        success: vec![operation(Request::RequestPut(put(key, "1")))],
        failure: vec![operation(Request::RequestRange(get(key)))],
    };
    let created = kv.txn(create.clone()).await.unwrap().into_inner();
    let revision = created.header.unwrap().revision;
    assert!(created.succeeded);
    let again = kv.txn(create).await.unwrap().into_inner();
    assert!(!again.succeeded);
    let Some(Response::ResponseRange(found)) = &again.responses[0].response else { panic!("{again:?}") };
    assert_eq!(found.kvs[0].mod_revision, revision);
    let update = TxnRequest {
        compare: vec![unchanged_since(key, revision)],
        success: vec![operation(Request::RequestPut(put(key, "2")))],
        failure: vec![operation(Request::RequestRange(get(key)))],
    };
    assert!(kv.txn(update.clone()).await.unwrap().into_inner().succeeded);
    assert!(!kv.txn(update).await.unwrap().into_inner().succeeded);
    let remove = TxnRequest {
        compare: vec![unchanged_since(key, revision + 1)],
        success: vec![operation(Request::RequestDeleteRange(delete(key)))],
        failure: vec![],
    };
    let removed = kv.txn(remove).await.unwrap().into_inner();
    std::assert_matches!(&removed.responses[0].response, Some(Response::ResponseDeleteRange(gone)) if gone.deleted == 1);
    let counted =
        kv.range(RangeRequest { count_only: true, ..prefix("/registry/") }).await.unwrap().into_inner();
    assert_eq!((counted.count, counted.kvs.len()), (0, 0));
    served.node.shutdown().await;
}

async fn next(watching: &mut tonic::Streaming<WatchResponse>) -> WatchResponse {
    let next = tokio::time::timeout(PATIENCE, watching.next()).await;
    next.expect("it comes in time").expect("the stream goes on").unwrap()
}

#[tokio::test]
async fn a_watch_reports_old_and_new_changes_with_previous_values() {
    let served = Served::start().await;
    let mut kv = served.kv();
    for (key, value) in [("a/1", "x"), ("b", "x"), ("a/1", "y")] {
        kv.put(put(key, value)).await.unwrap();
    }
    let create = WatchCreateRequest {
        key: "a/".into(),
        range_end: end_of("a/"),
        start_revision: 2,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut watching = WatchClient::new(served.channel.clone()).watch(requests).await.unwrap().into_inner();
    assert!(next(&mut watching).await.created);
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(next(&mut watching).await.events);
    }
    kv.delete_range(delete("a/1")).await.unwrap();
    while events.len() < 3 {
        events.extend(next(&mut watching).await.events);
    }
    let reported: Vec<_> = events
        .iter()
        .map(|event| {
            let (row, before) = (event.kv.as_ref().unwrap(), event.prev_kv.as_ref());
            let before = before.map(|row| String::from_utf8_lossy(&row.value).into_owned());
            (event.r#type, row.create_revision, row.mod_revision, row.version, before)
        })
        .collect();
    assert_eq!(
        reported,
        [(0, 2, 2, 1, None), (0, 2, 4, 2, Some("x".into())), (1, 0, 5, 0, Some("y".into()))]
    );
    served.node.shutdown().await;
}

#[tokio::test]
async fn keys_end_with_their_lease_unless_they_were_written_again() {
    let served = Served::start().await;
    let (mut kv, mut leases) = (served.kv(), LeaseClient::new(served.channel.clone()));
    let lease = leases.lease_grant(LeaseGrantRequest { ttl: 8, id: 7 }).await.unwrap().into_inner();
    assert_eq!((lease.id, lease.ttl), (7, 8));
    let twice = leases.lease_grant(LeaseGrantRequest { ttl: 8, id: 7 }).await.unwrap_err();
    assert_eq!(twice.message(), "etcdserver: lease already exists");
    for key in ["a", "b"] {
        kv.put(PutRequest { lease: 7, ..put(key, "x") }).await.unwrap();
    }
    let unknown = kv.put(PutRequest { lease: 8, ..put("c", "x") }).await.unwrap_err();
    assert_eq!(unknown.message(), "etcdserver: requested lease not found");
    assert_eq!(kv.range(get("a")).await.unwrap().into_inner().kvs[0].lease, 7);
    kv.put(put("b", "stays")).await.unwrap();
    assert_eq!(kv.range(get("b")).await.unwrap().into_inner().kvs[0].lease, 0);
    let reported =
        leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 7, keys: true }).await.unwrap().into_inner();
    assert_eq!((reported.granted_ttl, reported.keys), (8, vec![bytes::Bytes::from_static(b"a")]));
    eventually("the key ends with its lease", async || {
        kv.range(get("a")).await.unwrap().get_ref().kvs.is_empty()
    })
    .await;
    assert_eq!(&served.kv().range(get("b")).await.unwrap().into_inner().kvs[0].value[..], b"stays");
    served.node.shutdown().await;
}

/// A lock of etcd's clients puts its key and reads the oldest key of the prefix in one transaction. Each client
/// used to see its own key as the oldest, so all of them held the lock at once.
#[tokio::test]
async fn rivals_for_a_lock_all_see_the_same_owner() {
    let served = Served::start().await;
    let rivals = (0..16).map(|rival| {
        let (mut kv, key) = (served.kv(), format!("lock/{rival}"));
        let oldest = RangeRequest { sort_target: SortTarget::Create.into(), limit: 1, ..prefix("lock/") };
        let success =
            [Request::RequestPut(put(&key, "")), Request::RequestRange(oldest)].map(operation).into();
        async move {
            kv.txn(TxnRequest { compare: vec![unchanged_since(&key, 0)], success, failure: vec![] }).await
        }
    });
    for answer in futures_util::future::join_all(rivals).await {
        let answer = answer.unwrap().into_inner();
        let Some(Response::ResponseRange(found)) = &answer.responses[1].response else {
            panic!("{answer:?}")
        };
        assert_eq!((found.kvs[0].create_revision, found.count), (2, answer.header.unwrap().revision - 1));
    }
    served.node.shutdown().await;
}

/// A service that restarts registers its key under a new lease. The end of the old lease used to delete it.
#[tokio::test]
async fn a_key_ends_with_its_newest_lease_and_leaves_no_note() {
    let served = Served::start().await;
    let (mut kv, mut leases) = (served.kv(), LeaseClient::new(served.channel.clone()));
    for id in [1, 2] {
        leases.lease_grant(LeaseGrantRequest { ttl: 600, id }).await.unwrap();
        kv.put(PutRequest { lease: id, ..put("service", "here") }).await.unwrap();
    }
    for (id, left) in [(1, Some(2)), (2, None)] {
        leases.lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
        let found = kv.range(get("service")).await.unwrap().into_inner();
        assert_eq!(found.kvs.first().map(|row| row.lease), left);
    }
    let records = served.node.store().unwrap().find_namespace("etcd-leases").unwrap().unwrap();
    eventually("a lessor is chosen", async || records.contains_key("n").unwrap()).await;
    assert_eq!(records.len(), 1, "only the record of the lessor stays");
    served.node.shutdown().await;
}

/// Watches used to end when the client had sent its last request.
#[tokio::test]
async fn watches_are_created_in_order_and_outlive_the_requests() {
    let served = Served::start().await;
    let requests = (0..8).map(|id| {
        let create =
            WatchCreateRequest { key: id.to_string().into(), start_revision: id % 2, ..Default::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    });
    let mut client = WatchClient::new(served.channel.clone());
    let mut watching = client.watch(tokio_stream::iter(requests)).await.unwrap().into_inner();
    for id in 0..8 {
        let answer = next(&mut watching).await;
        assert_eq!((answer.watch_id, answer.created, answer.canceled), (id, true, false));
    }
    for id in [4, 7] {
        served.kv().put(put(&id.to_string(), "")).await.unwrap();
        let answer = next(&mut watching).await;
        assert_eq!((answer.watch_id, answer.events.len()), (id, 1));
    }
    served.node.shutdown().await;
}

/// Regression: a prefix listed, reported and deleted the rows of a typed table whose name begins with it.
#[tokio::test]
async fn f47_a_range_spares_the_rows_of_a_typed_table() {
    use pentad_keyspace::tables::{CATALOG, catalog_key};

    use crate::support::{Watching, connect, everything};

    let served = Served::start().await;
    let mut kv = served.kv();
    let mut watch = Watching::open(&connect(&served.address), everything()).await.unwrap();
    let keyspace = served.node.keyspace();
    keyspace.open_namespace(CATALOG).await.unwrap();
    let mut first_row = pentad_keyspace::Batch::new();
    first_row.put("users\0a", "1").in_namespace(CATALOG).put(catalog_key("", b"users\0"), "str");
    keyspace.commit(first_row).await.unwrap();
    kv.put(put("user:1", "a cached page")).await.unwrap();

    let mut events = Vec::new();
    while events.is_empty() {
        events = watch.next().await.unwrap().events;
    }
    assert_eq!(events[0].kv.as_ref().unwrap().key, "user:1");
    let found = kv.range(RangeRequest { limit: 5, ..prefix("user") }).await.unwrap().into_inner();
    assert_eq!((found.kvs.len(), found.count), (1, 1));
    let request = pentad_etcd::wire::DeleteRangeRequest { range_end: end_of("user"), ..delete("user") };
    assert_eq!(kv.delete_range(request).await.unwrap().into_inner().deleted, 1);
    assert_eq!(served.node.get("users\0a").await.unwrap().as_deref(), Some(&b"1"[..]));
    drop(watch);
    served.node.shutdown().await;
}
