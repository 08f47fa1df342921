//! The keyspace of a client whose node holds no views, as older nodes do. The test server is such a node.

use futures_util::TryStreamExt as _;
use pentad_keyspace::{At, Consistency::Linearizable, ErrorKind, KeyRange, Lookup, Row, Scan, Values};

use super::local::Behavior;
use super::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_node_reads_a_view_from_its_history() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let store = &server.local.store;
    let keyspace = server.client().await.keyspace();
    let empty = keyspace.view(At::NOW).await.unwrap();
    for key in ["a", "b", "c"] {
        store.put(key, vec![0; 60_000]).unwrap();
    }
    let view = keyspace.view(At::NOW).await.unwrap();
    store.put("b", "new").unwrap();

    assert_eq!(empty.get(Lookup::Key(b"a")).await.unwrap(), None);
    let (value, info) = view.entry(Lookup::KeyOrHash(b"b")).await.unwrap().unwrap();
    assert_eq!((value.len(), info.sequence), (60_000, 2));
    let rows = view.scan(Scan { reverse: true, limit: 2, ..Scan::new(KeyRange::ALL) }).map_ok(Row::into_pair);
    let rows: Vec<_> = rows.map_ok(|(key, value)| (key, value.len())).try_collect().await.unwrap();
    assert_eq!(rows, [("c".into(), 60_000), ("b".into(), 60_000)]);
    assert_eq!(keyspace.view(At::Commit(1)).await.unwrap().count(KeyRange::ALL).await.unwrap(), 1);
    assert_eq!(view.newest_first(Values::None, 1).try_next().await.unwrap().unwrap().sequence, 3);
    assert_eq!(keyspace.get(Lookup::KeyOrHash(b"b"), Linearizable).await.unwrap().unwrap(), "new");
    assert_eq!(keyspace.last_value().await.unwrap().unwrap(), "new");
    assert_eq!(keyspace.get(Lookup::Hash(1), Linearizable).await.unwrap_err().kind(), ErrorKind::Unsupported);
}
