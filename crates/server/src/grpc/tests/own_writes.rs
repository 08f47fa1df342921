//! The eventual reads of a client whose node lags behind.

use pentad_client::{ClientApi, ReadConsistencyPolicy, StoreEngine};
use pentad_engine::Store;
use pentad_keyspace::Interfaces;

use super::local::Behavior;
use super::server::Server;

/// Regression: an eventual get went to any node, and so missed the write that its client had just made.
#[tokio::test]
async fn a_client_reads_its_own_writes_beside_a_stale_replica() {
    let directory = tempfile::tempdir().unwrap();
    let replica = Store::open(directory.path().join("replica")).unwrap();
    replica.put("stock", "old").unwrap();
    let behavior = Behavior { stale_replica: Some(replica), ..Behavior::default() };
    let server = Server::start(&directory.path().join("store"), behavior).await;
    server.local.store.put("stock", "old").unwrap();
    let writer = server.client().await;
    let other = server.client().await;

    writer.clone().put_batch(&[("stock".into(), "new".into())]).unwrap();
    assert_eq!(writer.get_eventual("stock").await.unwrap().unwrap(), "new");
    let policy = Some(ReadConsistencyPolicy::EventualConsistency);
    assert_eq!(writer.get_multi_with_policy(&["stock".into()], policy).await.unwrap(), [Some("new".into())]);
    assert_eq!(other.get_eventual("stock").await.unwrap().unwrap(), "old");

    // The second delete takes no sequence.
    writer.delete("stock").await.unwrap();
    other.delete("stock").await.unwrap();
    assert_eq!(other.get_eventual("stock").await.unwrap(), None);

    let shop = Interfaces(writer.keyspace().open_namespace("shop").await.unwrap());
    shop.put("stock", "tea").await.unwrap();
    assert_eq!(shop.get_eventual("stock").await.unwrap().unwrap(), "tea");
}
