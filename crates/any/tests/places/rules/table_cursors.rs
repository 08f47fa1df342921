//! The keys and the cursors of typed tables.

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_any::keyspace::wait;
use pentad_any::{Batch, BatchTables as _, Bytes, ErrorKind, Result, Store, TableCursor, TableDefinition};

use super::kind;
use crate::state::Case;

const ROWS: TableDefinition<(&str, u8), u8> = TableDefinition::new("t/m");

/// A store with the keys 10, 20 and 30 within `"b"`, and with neighbours on both sides of that part and of the table.
fn filled(case: &Case, namespace: &str) -> Store {
    let store = case.fresh(namespace).into_store();
    let mut batch = Batch::new();
    for key in [("a", 255), ("b", 10), ("b", 20), ("b", 30), ("b\0", 0), ("ba", 0)] {
        batch.table(ROWS).put(key, key.1).unwrap();
    }
    for neighbour in ["t/l", "t/m2"] {
        batch.table(ROWS).named(neighbour).unwrap().put(("b", 15), 15).unwrap();
    }
    store.commit(batch).unwrap();
    store
}

fn listed(keys: impl Iterator<Item = Result<u8>>) -> Vec<u8> {
    keys.map(Result::unwrap).collect()
}

pub(super) fn keys_decode_no_values(case: &Case) {
    /// No row decodes as this type.
    #[derive(serde::Deserialize)]
    struct Opaque;
    const KEYS: TableDefinition<(&str, u8), Opaque> = TableDefinition::new("t/m");

    let store = filled(case, "table keys");
    assert_eq!(store.table(KEYS).keys(..).count(), 6);
    assert_eq!(listed(store.table(KEYS).within("b").keys(..)), [10, 20, 30]);
    assert_eq!(listed(store.snapshot().unwrap().table(KEYS).within("b").keys(11..).rev()), [30, 20]);

    let mut transaction = store.transaction().unwrap();
    transaction.table(ROWS).put(("b", 25), 0).unwrap().delete(("b", 10));
    assert_eq!(listed(transaction.table(KEYS).within("b").keys(..)), [20, 25, 30]);
    assert_eq!(listed(transaction.read().table(KEYS).within("b").keys(..30)), [20, 25]);

    let keys = store.to_async().table(KEYS).within("b").keys(..=20).rev();
    assert_eq!(wait(keys.try_collect::<Vec<_>>()).unwrap(), [20, 10]);
}

/// Moves a cursor over the keys 10, 20 and 30.
fn check_moves(mut cursor: TableCursor<u8, u8>) {
    assert_eq!(cursor.prev().unwrap(), Some((30, 30)));
    assert_eq!(cursor.next().unwrap(), None);
    cursor.seek(20);
    assert_eq!(cursor.next().unwrap(), Some((20, 20)));
    cursor.seek(20);
    assert_eq!(cursor.prev().unwrap(), Some((10, 10)));
    assert_eq!(cursor.prev().unwrap(), None);
    cursor.seek(255);
    assert_eq!(cursor.next().unwrap(), None);
    assert_eq!(cursor.prev().unwrap(), Some((30, 30)));
}

pub(super) fn a_cursor_stays_within_its_table(case: &Case) {
    let store = filled(case, "table cursors");
    check_moves(store.table(ROWS).within("b").cursor(..));
    check_moves(store.snapshot().unwrap().table(ROWS).within("b").cursor(..));
    let mut transaction = store.transaction().unwrap();
    check_moves(transaction.table(ROWS).within("b").cursor(..));
    check_moves(transaction.read().table(ROWS).within("b").cursor(..));

    let mut whole = store.table(ROWS).cursor(..);
    whole.seek(("z", 0));
    assert_eq!(whole.next().unwrap(), None);
    whole.seek(("", 0));
    assert_eq!(whole.prev().unwrap(), None);

    let mut bounded = store.to_async().table(ROWS).within("b").cursor(20..);
    bounded.seek(0);
    assert_eq!(wait(bounded.next()).unwrap(), Some((20, 20)));
    assert_eq!(wait(bounded.prev()).unwrap(), None);

    let files = store.table(TableDefinition::<u8, Bytes>::new("t/files").raw());
    files.put_ref(1, b"\xff\0").unwrap();
    let mut older = files.cursor(..);
    files.delete(1).unwrap();
    assert_eq!(older.next().unwrap(), Some((1, Bytes::from_static(b"\xff\0"))));

    store.table_named::<(&str, u8), bool>("t/m").unwrap().put(("b", 5), true).unwrap();
    let mut cursor = store.table(ROWS).within("b").cursor(..);
    assert_eq!(kind(cursor.next()), Some(ErrorKind::WrongType));
    assert_eq!(cursor.next().unwrap(), Some((10, 10)));
}

pub(super) fn a_commit_depends_on_keys_and_cursors(case: &Case) {
    let store = filled(case, "table conflicts");
    let mut listing = store.transaction().unwrap();
    assert_eq!(listing.table(ROWS).within("b").keys(..).count(), 3);
    let mut seeking = store.transaction().unwrap();
    let mut cursor = seeking.table(ROWS).within("b").cursor(..);
    cursor.seek(11);
    assert_eq!(cursor.next().unwrap(), Some((20, 20)));

    store.table(ROWS).put(("b", 15), 15).unwrap();
    for mut transaction in [listing, seeking] {
        transaction.put("t/result", "");
        assert_eq!(kind(transaction.commit()), Some(ErrorKind::Conflict));
    }
}

/// The key 1 would decode as an `i64` too, so only the record can refuse these calls.
pub(super) fn keys_and_cursors_check_the_key_type(case: &Case) {
    const SIGNED: TableDefinition<i64, u8> = TableDefinition::new("t/t");
    const REFUSED: Option<ErrorKind> = Some(ErrorKind::WrongType);
    let store = case.fresh("table key types").into_store();
    store.table_named::<u64, u8>("t/t").unwrap().put(1, 1).unwrap();
    let asynchronous = store.to_async();

    assert_eq!(Vec::from_iter(store.table(SIGNED).keys(..).map(kind)), [REFUSED]);
    assert_eq!(wait(asynchronous.table(SIGNED).keys(..).map(kind).collect::<Vec<_>>()), [REFUSED]);

    let mut cursor = store.table(SIGNED).cursor(..);
    assert_eq!(kind(cursor.next()), REFUSED);
    assert_eq!(kind(cursor.prev()), REFUSED);
    let mut cursor = asynchronous.table(SIGNED).cursor(..);
    assert_eq!(kind(wait(cursor.next())), REFUSED);
    assert_eq!(kind(wait(cursor.prev())), REFUSED);
}
