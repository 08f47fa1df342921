//! Plain deletes that cannot simply read the list of tables. `rules/plain_ranges.rs` has the ordinary cases.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt as _;
use pentad_any::keyspace::wait;
use pentad_any::{AsyncStore, Batch, ErrorKind, Store, TableDefinition};
use pentad_client::security::Scope;
use pentad_testkit::skip;

use crate::combinations::command;
use crate::setup::Setup;
use crate::site::{Place, Site};

const USERS: TableDefinition<u8, u8> = TableDefinition::new("users");
const ORDERS: TableDefinition<u8, u8> = TableDefinition::new("orders");

/// The delete has listed the tables, and waits for a lock whose holder creates another one.
#[test]
fn f47_a_waiting_delete_spares_the_table_that_overtakes_it() {
    let store = Store::in_memory().unwrap();
    store.table(ORDERS).put(1, 1).unwrap();
    store.put("user:1", "a cached page").unwrap();
    let mut creation = store.begin_write().unwrap();
    creation.table(USERS).put(1, 1).unwrap();

    let rival = AsyncStore::new(Arc::clone(store.keyspace()));
    let mut delete = pin!(rival.delete_prefix("user"));
    assert!(delete.as_mut().now_or_never().is_none());
    creation.commit().unwrap();
    assert_eq!(wait(delete).unwrap(), 1);
    assert_eq!(store.table(USERS).get(1).unwrap(), Some(1));
}

/// Such a batch had no guard, and deleted the rows.
#[test]
fn f47_a_delete_with_a_request_id_fails_if_a_table_overtakes_it() {
    let store = Store::in_memory().unwrap();
    store.table(ORDERS).put(1, 1).unwrap();
    store.put("user:1", "a cached page").unwrap();
    let mut creation = store.begin_write().unwrap();
    creation.table(USERS).put(1, 1).unwrap();
    let delete_as = |id: &'static str| {
        let mut batch = Batch::new();
        batch.delete_prefix("user").request = Some(id.into());
        batch
    };

    let rival = AsyncStore::new(Arc::clone(store.keyspace()));
    let mut delete = pin!(rival.commit(delete_as("first")));
    assert!(delete.as_mut().now_or_never().is_none());
    creation.commit().unwrap();
    assert_eq!(wait(delete).unwrap_err().kind(), ErrorKind::Conflict);
    assert!(store.contains_key("user:1").unwrap());

    for _repeat in 0..2 {
        assert!(store.commit(delete_as("second")).unwrap().applied);
    }
    assert!(!store.contains_key("user:1").unwrap());
    assert_eq!(store.table(USERS).get(1).unwrap(), Some(1));
}

#[test]
fn f47_a_token_that_cannot_list_the_tables_deletes_no_range_beside_them() {
    const NAME: &str = "f47_a_token_that_cannot_list_the_tables_deletes_no_range_beside_them";
    if !command::path().exists() {
        return skip(NAME, "needs the command; run `cargo xtask test --all`");
    }
    let directory = tempfile::tempdir().unwrap();
    let setup = Setup { certs: Some(command::make_certs(directory.path())), ..Setup::default() };
    let site = Site::with_setup(Place::ServedDirectory, setup);
    let writer = command::open_with_scopes(&site, "user", vec![Scope::Write]);
    writer.put("user:1", "a cached page").unwrap();
    assert_eq!(writer.delete_prefix("user").unwrap(), 1, "a store without tables");

    site.database().table(USERS).put(1, 1).unwrap();
    let refusal = writer.delete_prefix("user").unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::PermissionDenied);
    assert!(refusal.to_string().contains("needs a token that may read it"), "{refusal}");
    assert_eq!(writer.drop_table("users").unwrap(), 1);
}
