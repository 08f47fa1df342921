//! The published SDK against the published server, which runs on Pentad.

use std::sync::Arc;

use bytes::Bytes;
use exoware_sdk::match_key::MatchKey;
use exoware_sdk::prune_policy::{GroupBy, KeysScope, PolicyScope, PrunePolicy, RetainPolicy};
use exoware_sdk::stream_filter::StreamFilter;
use exoware_sdk::{RangeMode, StoreClient};
use exoware_server::{AppState, StoreEngine as _, connect_stack};
use pentad_interop_exoware_2026_4::{Engine, import};

async fn serve(engine: impl exoware_server::StoreEngine) -> StoreClient {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = StoreClient::new(&format!("http://{}", listener.local_addr().unwrap()));
    let app = axum::Router::new().fallback_service(connect_stack(AppState::new(Arc::new(engine))));
    tokio::spawn(async { axum::serve(listener, app).await.unwrap() });
    client
}

fn matching(regex: &str) -> MatchKey {
    MatchKey { reserved_bits: 0, prefix: 0, payload_regex: regex.into() }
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

    let keys = KeysScope { match_key: matching("^c$"), group_by: GroupBy::default(), order_by: None };
    let policies = [
        PrunePolicy { scope: PolicyScope::Keys(keys), retain: RetainPolicy::DropAll },
        PrunePolicy { scope: PolicyScope::Sequence, retain: RetainPolicy::GreaterThan { threshold: 2 } },
    ];
    client.compact().prune(&policies).await.unwrap();
    assert_eq!(import(&old, directory.path().join("new")), Ok(3));

    for client in [client, serve(Engine::open(directory.path().join("new")).unwrap()).await] {
        assert_eq!(client.query().range(&"".into(), &"".into(), 9).await.unwrap(), rows(&["a", "b", "d"]));
        assert_eq!(client.stream().get(2).await.unwrap(), None);
        let filter = StreamFilter { match_keys: vec![matching(".")], value_filters: Vec::new() };
        let mut frames = client.stream().subscribe(filter, Some(3)).await.unwrap();
        client.ingest().put(&[(&"e".into(), b"e")]).await.unwrap();
        for (sequence, key) in [(3, "c"), (4, "d"), (6, "e")] {
            let frame = frames.next().await.unwrap().unwrap();
            assert_eq!((frame.sequence_number, &frame.entries[0].key), (sequence, &key.into()));
        }
    }
}

#[tokio::test]
async fn a_server_on_three_nodes_goes_on_without_the_leader() {
    let mut nodes = pentad_interop_test_cluster::three_voters().await;
    let client = serve(Engine::new(nodes[1].client().await)).await;
    assert_eq!(client.ingest().put(&[(&"a".into(), b"a")]).await.unwrap(), 1);
    drop(nodes.remove(0));
    assert_eq!(client.ingest().put(&[(&"b".into(), b"b")]).await.unwrap(), 2);
    assert_eq!(client.query().range(&"".into(), &"".into(), 9).await.unwrap(), rows(&["a", "b"]));
    let filter = StreamFilter { match_keys: vec![matching(".")], value_filters: Vec::new() };
    let mut frames = client.stream().subscribe(filter, Some(1)).await.unwrap();
    assert_eq!(frames.next().await.unwrap().unwrap().sequence_number, 1);
}

#[test]
fn batches_stay_beyond_the_default_window_of_pentad() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::open(&directory).unwrap();
    for _ in 0..10 {
        engine.put_batch(&[("k".into(), vec![7; 8 << 20].into())]).unwrap();
    }
    drop(engine);
    assert_eq!(Engine::open(&directory).unwrap().oldest_retained_batch(), Ok(Some(1)));
}

#[cfg(feature = "simulator")]
#[test]
fn rows_and_batches_come_over_from_a_rocks_store() {
    let directory = tempfile::tempdir().unwrap();
    let old = exoware_simulator::RocksStore::open(&directory.path().join("old")).unwrap();
    for batch in 0..30 {
        // Each batch overwrites half of the one before it.
        let keys = (batch * 100..).take(200).map(|key| Bytes::from(format!("{key:04}")));
        old.put_batch(&Vec::from_iter(keys.map(|key| (key, format!("of {batch}").into())))).unwrap();
    }
    old.delete_batch(&[b"0007", b"2907"]).unwrap();
    old.prune_batch_log(21).unwrap();
    assert_eq!(import(&old, directory.path().join("new")), Ok(3_098));

    let new = Engine::open(directory.path().join("new")).unwrap();
    assert_eq!(new.range_scan(b"", b"", 9_999, true), old.range_scan(b"", b"", 9_999, true));
    assert_eq!((new.oldest_retained_batch(), new.current_sequence()), (Ok(Some(21)), old.current_sequence()));
    for sequence in 1..=old.current_sequence() {
        assert_eq!(new.get_batch(sequence), old.get_batch(sequence));
    }
}
