//! The published SDK against the published server, which runs on Pentad.

use std::sync::Arc;

use bytes::Bytes;
use exoware_sdk::prune_policy::{GroupBy, KeysScope, OrderBy, OrderEncoding, PrunePolicy, RetainPolicy};
use exoware_sdk::retention::RetentionPolicy;
use exoware_sdk::selector::Selector;
use exoware_sdk::stream_filter::StreamFilter;
use exoware_sdk::{PrefixedStoreClient, RangeMode, StoreClient};
use exoware_server::{
    AppState, Ingest as _, Log as _, Query as _, RangeScan as _, Retention as _, connect_stack,
};
use pentad_interop_exoware::{Engine, import};
use pentad_interop_test_cluster::{PATIENCE, three_voters};

async fn serve(engine: impl exoware_server::StoreEngine) -> PrefixedStoreClient {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = StoreClient::new(&format!("http://{}", listener.local_addr().unwrap()));
    let app = axum::Router::new().fallback_service(connect_stack(AppState::new(Arc::new(engine))));
    tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
    PrefixedStoreClient::empty(client)
}

fn matching(regex: &str) -> Selector {
    Selector { prefix: Bytes::new(), payload_regex: regex.into() }
}

fn rows(keys: &[&'static str]) -> Vec<(Bytes, Bytes)> {
    keys.iter().map(|&key| (key.into(), key.into())).collect()
}

#[tokio::test]
async fn a_client_ingests_queries_prunes_and_resumes_on_the_imported_store() {
    let directory = tempfile::tempdir().unwrap();
    let old = Engine::open(directory.path().join("old")).unwrap();
    let client = serve(old.clone()).await;
    for (sequence, (key, value)) in (1..).zip(rows(&["a", "b", "c", "d"])) {
        assert_eq!(client.ingest().put(&[(&key, &value)]).await.unwrap(), sequence);
    }
    let query = client.query();
    assert_eq!(query.get_with_min_sequence_number(&"d".into(), 4).await.unwrap().unwrap(), "d");
    let many = query.get_many(&[&"a".into(), &"x".into()], 1).await.unwrap().collect().await.unwrap();
    assert_eq!(Vec::from_iter(many), rows(&["a"]));
    let highest = query.range_with_mode(&"a".into(), &"c".into(), 2, RangeMode::Reverse).await.unwrap();
    assert_eq!(highest, rows(&["c", "b"]));

    let scope = KeysScope { selector: matching("^c$"), group_by: GroupBy::default(), order_by: None };
    client.prune().prune(&[PrunePolicy { scope, retain: RetainPolicy::DropAll }]).await.unwrap();
    let rule = RetentionPolicy::GreaterThan { threshold: 2 };
    assert_eq!(client.retention().set_retention(Some(rule)).await.unwrap(), Some(3));
    assert_eq!(import(old, directory.path().join("new")).await, Ok(3));

    for client in [client, serve(Engine::open(directory.path().join("new")).unwrap()).await] {
        assert_eq!(client.query().range(&"".into(), &"".into(), 9).await.unwrap(), rows(&["a", "b", "d"]));
        assert_eq!(client.stream().get(2).await.unwrap(), None);
        let filter = StreamFilter { selectors: vec![matching(".")], value_filters: Vec::new() };
        let mut frames = client.stream().subscribe(filter, Some(3)).await.unwrap();
        client.ingest().put(&[(&"e".into(), b"e")]).await.unwrap();
        for (sequence, key) in [(3, "c"), (4, "d"), (6, "e")] {
            let frame = frames.next().await.unwrap().unwrap();
            assert_eq!((frame.sequence_number, &frame.entries[0].key), (sequence, &key.into()));
        }
    }
}

#[tokio::test]
async fn a_server_on_three_nodes_keeps_its_rows_and_its_rule_without_the_leader() {
    let mut nodes = three_voters().await;
    let addresses: Vec<_> = nodes.iter().map(|node| node.address.clone()).collect();
    let start = async || {
        let client = pentad_client::Client::builder().deadline(PATIENCE).connect(&addresses).await.unwrap();
        serve(Engine::on(client.keyspace()).await.unwrap()).await
    };
    let client = start().await;
    for (sequence, (key, value)) in (1..).zip(rows(&["a", "b", "c"])) {
        assert_eq!(client.ingest().put(&[(&key, &value)]).await.unwrap(), sequence);
    }
    let scope = KeysScope { selector: matching("^b$"), group_by: GroupBy::default(), order_by: None };
    client.prune().prune(&[PrunePolicy { scope, retain: RetainPolicy::DropAll }]).await.unwrap();
    let rule = RetentionPolicy::KeepLatest { count: 4 };
    assert_eq!(client.retention().set_retention(Some(rule)).await.unwrap(), Some(2));

    drop(nodes.remove(0));
    let client = start().await;
    let filter = StreamFilter { selectors: vec![matching(".")], value_filters: Vec::new() };
    let mut frames = client.stream().subscribe(filter, Some(3)).await.unwrap();
    assert_eq!(client.ingest().put(&[(&"d".into(), b"d")]).await.unwrap(), 6);
    for sequence in [3, 6] {
        assert_eq!(frames.next().await.unwrap().unwrap().sequence_number, sequence);
    }
    assert_eq!(client.stream().get(2).await.unwrap(), None);
    assert_eq!(client.query().range(&"".into(), &"".into(), 9).await.unwrap(), rows(&["a", "c", "d"]));
}

#[tokio::test]
async fn policies_prune_each_group_in_the_order_of_its_encoding() {
    use OrderEncoding::{BytesAsc, I64Be, U64Be};
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::open(&directory).unwrap();
    let client = serve(engine.clone()).await;
    // Two groups with these versions, and two keys that no policy selects.
    let contents = |versions: &[i64]| {
        let mut all = rows(&["other", "v/short"]);
        for group in [b"v/a", b"v/b"] {
            all.extend(
                versions
                    .iter()
                    .map(|version| ([&group[..], &version.to_be_bytes()].concat().into(), Bytes::new())),
            );
        }
        all.sort();
        all
    };
    for (encoding, retain, kept) in [
        (U64Be, RetainPolicy::KeepLatest { count: 2 }, &[3, -1][..]),
        (I64Be, RetainPolicy::KeepLatest { count: 2 }, &[2, 3]),
        (BytesAsc, RetainPolicy::KeepLatest { count: 1 }, &[-1]),
        (U64Be, RetainPolicy::GreaterThan { threshold: 2 }, &[3, -1]),
        (U64Be, RetainPolicy::GreaterThanOrEqual { threshold: 2 }, &[2, 3, -1]),
        (U64Be, RetainPolicy::DropAll, &[]),
    ] {
        engine.put_batch(contents(&[-1, 1, 2, 3])).await.unwrap();
        let scope = KeysScope {
            selector: Selector { prefix: "v/".into(), ..matching("(?s-u)^(?P<name>.)(?P<version>.{8})$") },
            group_by: GroupBy { capture_groups: vec!["name".into()] },
            order_by: Some(OrderBy { capture_group: "version".into(), encoding }),
        };
        client.prune().prune(&[PrunePolicy { scope, retain }]).await.unwrap();
        assert_eq!(client.query().range(&"".into(), &"".into(), 99).await.unwrap(), contents(kept));
    }
}

#[tokio::test]
async fn a_retention_rule_follows_the_log_across_restarts_until_it_is_cleared() {
    for (rule, oldest) in [
        (RetentionPolicy::KeepLatest { count: 2 }, [Some(1), Some(1), Some(2), Some(3)]),
        (RetentionPolicy::GreaterThan { threshold: 2 }, [None, None, Some(3), Some(3)]),
        (RetentionPolicy::GreaterThanOrEqual { threshold: 2 }, [None, Some(2), Some(2), Some(2)]),
        (RetentionPolicy::DropAll, [None; 4]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let open = || Engine::open(&directory).unwrap();
        assert_eq!(open().set_retention(Some(rule)).await, Ok(None));
        for (sequence, oldest) in (1..).zip(oldest) {
            let engine = open();
            assert_eq!(engine.put_batch(rows(&["k"])).await, Ok(sequence));
            assert_eq!(engine.oldest_retained_batch().await, Ok(oldest));
        }
        open().set_retention(None).await.unwrap();
        open().put_batch(rows(&["k"])).await.unwrap();
        assert_eq!(open().oldest_retained_batch().await, Ok(oldest[3].or(Some(5))));
    }
}

#[tokio::test]
async fn batches_stay_beyond_the_default_window_of_pentad() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::open(&directory).unwrap();
    for _ in 0..10 {
        engine.put_batch(vec![("k".into(), vec![7; 8 << 20].into())]).await.unwrap();
    }
    assert_eq!(engine.oldest_retained_batch().await, Ok(Some(1)));
}

#[tokio::test]
async fn a_scan_keeps_its_view_and_its_limit_between_batches() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::open(&directory).unwrap();
    engine.put_batch(rows(&["a", "c", "e", "g"])).await.unwrap();
    let mut scan = engine.range_scan("".into(), "".into(), 3, true).await.unwrap();
    engine.put_batch(rows(&["b", "d"])).await.unwrap();
    for keys in [&["a", "c"][..], &["e"], &[]] {
        assert_eq!(scan.next_batch(2).await.unwrap().rows, rows(keys));
    }
    let mut inverted = engine.range_scan("e".into(), "a".into(), 9, true).await.unwrap();
    assert_eq!(inverted.next_batch(2).await.unwrap().rows, []);
}

#[cfg(feature = "simulator")]
#[tokio::test(flavor = "multi_thread")]
async fn rows_and_batches_come_over_from_a_rocks_store() {
    let directory = tempfile::tempdir().unwrap();
    let old = exoware_simulator::RocksStore::open(&directory.path().join("old"), None).unwrap();
    for batch in 0..30 {
        // Each batch overwrites half of the one before it.
        let keys = (batch * 100..).take(200).map(|key| Bytes::from(format!("{key:04}")));
        old.put_batch(keys.map(|key| (key, format!("of {batch}").into())).collect()).await.unwrap();
    }
    let before = serve(old.clone()).await;
    let scope = KeysScope { selector: matching("^.*7$"), group_by: GroupBy::default(), order_by: None };
    before.prune().prune(&[PrunePolicy { scope, retain: RetainPolicy::DropAll }]).await.unwrap();
    old.set_retention(Some(RetentionPolicy::KeepLatest { count: 10 })).await.unwrap();
    assert_eq!(import(old, directory.path().join("new")).await, Ok(2_790));

    let after = serve(Engine::open(directory.path().join("new")).unwrap()).await;
    let all = async |client: &PrefixedStoreClient| client.query().range(&"".into(), &"".into(), 9_999).await;
    assert_eq!(all(&after).await.unwrap(), all(&before).await.unwrap());
    for sequence in 1..=30 {
        let batch = after.stream().get(sequence).await.unwrap();
        assert_eq!(batch.is_some(), sequence > 20);
        assert_eq!(batch, before.stream().get(sequence).await.unwrap());
    }
    assert_eq!(after.ingest().put(&[(&"next".into(), b"")]).await.unwrap(), 31);
}
