//! Plain ranges beside tables. `delete_prefix("user")` emptied the table `users`, and listings showed its rows.

use pentad_any::keyspace::wait;
use pentad_any::{
    Batch, BatchTables as _, Database, ErrorKind, Event, KeyRange, Result, Scan, TableDefinition, WatchFilter,
};

use super::{kind, listed, text};
use crate::state::Case;

const USERS: TableDefinition<u8, u8> = TableDefinition::new("t/users");
const UNITS: TableDefinition<u8, u8> = TableDefinition::new("t/units");
/// The plain keys of [`mixed`]. One of them looks like a row, but has no table.
const PLAIN: &str = "u=1 unit\0kg=2 user:1=3 users=4 users:1=5";

/// A namespace with two tables of two rows, and plain keys before, between and after them.
fn mixed(case: &Case, name: &str) -> Database {
    let store = case.fresh(name);
    let mut batch = Batch::new();
    for (key, value) in PLAIN.split(' ').filter_map(|pair| pair.split_once('=')) {
        batch.put(format!("t/{key}"), value);
    }
    for table in [USERS, UNITS] {
        batch.table(table).put(1, 1).unwrap().put(2, 2).unwrap();
    }
    store.commit(batch).unwrap();
    store
}

fn row_counts(store: &Database) -> [u64; 2] {
    [USERS, UNITS].map(|table| store.table(table).count(..).unwrap())
}

pub(super) fn f47_listings_and_counts_leave_out_the_rows(case: &Case) {
    let store = mixed(case, "plain reads");
    let snapshot = store.snapshot().unwrap();
    let mut transaction = store.transaction().unwrap();
    let all = case.all();
    for rows in [store.range(all.clone()), snapshot.prefix("t/u"), transaction.prefix("t/u")] {
        assert_eq!(listed(rows), PLAIN);
    }
    for rows in [store.prefix("t/us"), snapshot.range("t/units\0\x02".."t/v"), transaction.prefix("t/us")] {
        assert_eq!(listed(rows.rev()), "users:1=5 users=4 user:1=3");
    }
    let counts = [store.count(all.clone()), snapshot.count(all.clone()), transaction.count(all.clone())];
    assert_eq!(counts.map(Result::unwrap), [5; 3]);
    assert_eq!(transaction.first("t/units").unwrap(), None);

    let scan = Scan { limit: 4, ..Scan::new(all) };
    let first_page = store.page(scan.clone(), None).unwrap();
    let last_page = snapshot.page(scan, first_page.next.as_deref()).unwrap();
    assert_eq!(
        listed(first_page.rows.into_iter().chain(last_page.rows).map(|row| Ok(row.into_pair()))),
        PLAIN
    );

    // After the seek, only keys of the table lie ahead.
    let mut cursor = store.to_async().range("t/u".."t/users\0\x09").cursor();
    cursor.seek("t/users\0");
    assert_eq!(wait(cursor.next()).unwrap(), None);
    assert_eq!(wait(cursor.prev()).unwrap().unwrap().0, b"t/users");

    assert_eq!(store.prefix("t/users\0").count(), 2, "a range within a table");
    assert_eq!(wait(pentad_any::ClientApi::scan_prefix(&store, b"t/u")).unwrap().entries.len(), 9);
    assert_eq!(store.len().unwrap(), 9);
}

pub(super) fn f47_deletes_spare_the_rows(case: &Case) {
    let store = mixed(case, "plain deletes");
    assert_eq!(store.delete_prefix("t/user").unwrap(), 3);
    assert_eq!(wait(store.to_async().delete_range(case.all())).unwrap(), 2);
    assert_eq!(row_counts(&store), [2, 2]);
    assert_eq!(store.drop_table("t/users").unwrap(), 2);

    let store = mixed(case, "plain pops");
    let mut transaction = store.transaction().unwrap();
    let pops = [(); 3].map(|()| transaction.pop_last("t/users").unwrap().map(|(key, _)| text(&key)));
    assert_eq!(pops, [Some("t/users:1".to_owned()), Some("t/users".to_owned()), None]);
    transaction.put("t/u:early", "").delete_prefix("t/u").put("t/u:late", "6");
    assert_eq!(transaction.table(USERS).iter().count(), 2);
    assert!(transaction.contains_key("t/units\0\x01").unwrap());
    transaction.table(UNITS).delete_range(..);
    assert_eq!(listed(transaction.prefix("t/u")), "u:late=6");
    transaction.commit().unwrap();
    assert_eq!((listed(store.prefix("t/u")), row_counts(&store)), ("u:late=6".to_owned(), [2, 0]));
}

pub(super) fn f47_a_commit_spares_its_own_new_table(case: &Case) {
    let store = case.fresh("new in a batch");
    let mut batch = Batch::new();
    batch.table(USERS).put(1, 1).unwrap();
    batch.delete_prefix("t/u");
    store.commit(batch).unwrap();
    assert_eq!(row_counts(&store), [1, 0]);

    let mut transaction = store.transaction().unwrap();
    transaction.table(UNITS).put(1, 1).unwrap();
    assert_eq!(transaction.count(KeyRange::prefix("t/u")).unwrap(), 0);
    assert_eq!(listed(transaction.prefix("t/u")), "");
    transaction.delete_prefix("t/u");
    transaction.commit().unwrap();
    assert_eq!(row_counts(&store), [1, 1]);
}

pub(super) fn f47_a_transaction_spares_a_table_that_is_newer_than_its_view(case: &Case) {
    let store = case.fresh("overtaken");
    store.put("t/user:1", "").unwrap();
    let mut transaction = store.transaction().unwrap();
    transaction.delete_prefix("t/user");
    store.table(USERS).put(1, 1).unwrap();
    assert_eq!(transaction.commit().unwrap().deleted, 1);
    assert_eq!(row_counts(&store), [1, 0]);
}

/// The rows stay, so the table would have keys of two types.
pub(super) fn f47_a_plain_delete_makes_no_room_for_another_key_type(case: &Case) {
    let store = mixed(case, "no migration");
    let mut batch = Batch::new();
    batch.delete_prefix("t/user").table(TableDefinition::<i64, u8>::new("t/users")).put(1, 1).unwrap();
    assert_eq!(kind(store.commit(batch)), Some(ErrorKind::WrongType));
}

pub(super) fn f47_the_watch_of_a_prefix_leaves_out_the_rows(case: &Case) {
    let store = case.fresh("plain watch");
    let watch = store.watch(WatchFilter::prefix("t/u"), None).unwrap();
    store.put("t/unit\0kg", "").unwrap();
    store.table(USERS).put(1, 1).unwrap();
    store.transact(|it| it.put("t/user:1", "").table(UNITS).put(1, 1).map(drop)).unwrap();
    let keys_of = |event: Result<Event>| match event.unwrap() {
        Event::Commit(commit) => Vec::from_iter(commit.changes.iter().map(|change| text(&change.key))),
        other => panic!("{other:?}"),
    };
    assert_eq!(Vec::from_iter(watch.take(2).map(keys_of)), [["t/unit\0kg"], ["t/user:1"]]);
}
