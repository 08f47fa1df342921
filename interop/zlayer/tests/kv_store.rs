//! zlayer's `KvStore` gives the same answers on Pentad as on its own map.

use std::sync::Arc;

use pentad_client::Client;
use pentad_interop_test_cluster::{PATIENCE, three_voters};
use pentad_interop_zlayer::{Backend, copy_to_backend};
use pentad_local_backend::{LocalBackend, StoreEngine as _};
use zlayer_agent::{KvBackend, KvError, KvStore};

fn on(backend: impl KvBackend + 'static) -> KvStore {
    KvStore::new().with_backend(Arc::new(backend))
}

/// Keys that leave room for three more.
fn filling() -> impl Iterator<Item = String> {
    (3..KvStore::new().max_keys()).map(|number| format!("filling/{number}"))
}

/// Makes the same calls on zlayer's map and on `store`, which holds the filling.
async fn compare_with_zlayer(store: &KvStore) {
    let own = KvStore::new();
    filling().for_each(|key| own.set(&key, b"").unwrap());
    let longest = vec![7; own.max_value_size()];
    let too_long = vec![7; own.max_value_size() + 1];
    // The last two keys are valid, but beyond the quota.
    for key in ["", "a b", &"k".repeat(1_025), "k/ä-_.:", &"k".repeat(1_024), "k3", "k4", "k5"] {
        macro_rules! same {
            ($method:ident $(, $argument:expr)*) => {
                assert_eq!(store.$method(key $(, $argument)*).await, own.$method(key $(, $argument)*).await, "{key}")
            };
        }
        same!(get_async);
        same!(delete_async);
        same!(set_async, &too_long);
        same!(set_async, &longest);
        same!(exists_async);
        same!(delete_async);
        same!(increment_async, i64::MAX);
        same!(increment_async, 1);
        same!(compare_and_swap_async, Some(b"0"), b"miss");
        same!(set_with_ttl_async, b"expired", 0);
        same!(exists_async);
        same!(compare_and_swap_async, None, &too_long);
        same!(compare_and_swap_async, None, b"hit");
        same!(set_with_ttl_async, b"text", 3_600_000_000_000);
        same!(get_async);
    }
    assert_eq!(store.set_async("k4", b"").await, Err(KvError::QuotaExceeded));
    for store in [store, &own] {
        let error = store.increment_async("k3", 1).await.unwrap_err().to_string();
        assert!(error.starts_with("storage error: invalid number: "), "{error}");
    }
    let mut keys = own.list_keys("").unwrap();
    keys.sort();
    assert_eq!(store.list_keys_async("").await.unwrap(), keys);
}

#[tokio::test]
async fn a_local_store_answers_like_zlayer_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let rows: Vec<_> = filling().map(|key| (key.into(), "".into())).collect();
    LocalBackend::open(&directory).unwrap().put_batch(&rows).unwrap();
    compare_with_zlayer(&on(Backend::open(&directory).unwrap().with_key_rules())).await;
    assert_eq!(on(Backend::open(&directory).unwrap()).get_async("k3").await, Ok(Some(b"text".to_vec())));
}

#[tokio::test]
async fn three_nodes_answer_like_zlayer_and_survive_their_leader() {
    let mut nodes = three_voters().await;
    let insert = |key: String| pentad_client::BatchOp::Insert { key: key.into(), value: "".into() };
    let inserts = filling().map(insert).collect();
    pentad_client::ClientApi::batch(&nodes[0].client().await, inserts).await.unwrap();
    let addresses = nodes.iter().map(|node| &node.address);
    let store =
        on(Backend::connect(Client::builder().deadline(PATIENCE), addresses).await.unwrap().with_key_rules());
    compare_with_zlayer(&store).await;
    drop(nodes.remove(0));
    assert_eq!(store.compare_and_swap_async("k3", Some(b"text"), b"later").await, Ok(true));
}

#[tokio::test]
async fn entries_are_copied_and_key_rules_apply_only_on_request() {
    let old = KvStore::new();
    old.set("user:1", b"Ada").unwrap();
    old.set_with_ttl("expired", b"", 0).unwrap();
    let backend = Backend::new(LocalBackend::in_memory().unwrap());
    assert_eq!(copy_to_backend(&old, &backend).await, Ok(1));
    assert_eq!(backend.get("user:1").await, Ok(Some(b"Ada".to_vec())));
    backend.set("a b", b"").await.unwrap();
    assert_eq!(backend.list_keys("").await.unwrap(), ["a b", "user:1"]);
    assert_eq!(backend.with_key_rules().list_keys("").await.unwrap(), ["user:1"]);
}
