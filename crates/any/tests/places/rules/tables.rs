//! The recorded key types of tables, and the list of tables.

use futures_util::future::join3;
use pentad_any::keyspace::wait;
use pentad_any::{Batch, BatchTables as _, Bytes, Database, ErrorKind, TableDefinition};
use uuid::Uuid;

use super::kind;
use crate::state::Case;

const UNSIGNED: TableDefinition<u64, u8> = TableDefinition::new("t/t");
const SIGNED: TableDefinition<i64, u8> = TableDefinition::new("t/t");

fn listing(store: &Database) -> Vec<String> {
    store.tables().unwrap().iter().map(|table| format!("{} {}", table.name, table.key_type)).collect()
}

/// The key 1 was read as -9223372036854775807.
pub(super) fn another_key_type_is_refused(case: &Case) {
    let store = case.fresh("typed");
    let before = store.sequence().unwrap();
    assert_eq!(store.table(UNSIGNED).put(1, 1).unwrap().sequence, Some(before + 1));
    let mut batch = Batch::new();
    batch.put("t/beside", "").table(SIGNED).delete(1);
    let refusals = [
        kind(store.table(SIGNED).get(1)),
        kind(store.table(SIGNED).iter().next().unwrap()),
        kind(store.table(SIGNED).put(2, 2)),
        kind(store.table(SIGNED).watch(None)),
        kind(store.snapshot().unwrap().table(SIGNED).count(..)),
        kind(store.transact(|it| it.table(SIGNED).pop_first())),
        kind(store.transact(|it| it.table(SIGNED).put(2, 2).map(drop))),
        kind(store.commit(batch)),
        kind(store.table(SIGNED).delete_range(..0)),
        kind(store.transaction().unwrap().table(SIGNED).put(2, 2).unwrap().first()),
    ];
    assert_eq!(refusals, [Some(ErrorKind::WrongType); 10]);
    assert_eq!([store.len().unwrap(), store.sequence().unwrap()], [1, before + 1]);
    assert!(!store.namespaces().unwrap().iter().any(|name| name.starts_with("pentad")));
    let bytes = store.table(TableDefinition::<[u8; 8], u8>::new("t/t"));
    assert_eq!(bytes.get(1_u64.to_be_bytes()).unwrap(), Some(1));
}

pub(super) fn tables_are_listed_dropped_and_given_another_type(case: &Case) {
    let store = case.fresh("listed");
    // The list covers the whole namespace.
    let whole = case.owner.open_namespace("listed").unwrap().traits();
    store.put(b"t/t\0\0\0\0\0\0\0\0\x01", "1").unwrap();
    assert_eq!(store.table(UNSIGNED).get(1).unwrap(), Some(1), "a table without a record");
    store.table(UNSIGNED).put(2, 2).unwrap();
    store.table(SIGNED).named("t/other").unwrap().put(-1, 1).unwrap();
    assert_eq!(listing(&whole), ["t/other i64", "t/t u64"]);
    assert_eq!(store.drop_table("t/other").unwrap(), 1);
    assert_eq!(listing(&whole), ["t/t u64"]);
    let before = store.snapshot().unwrap();
    let migration = store.transact(|it| {
        it.table(UNSIGNED).delete_range(..);
        it.table(SIGNED).put(-5, 5)?.put(6, 6)?.pop_last()
    });
    assert_eq!(migration.unwrap(), Some((6, 6)));
    assert_eq!(listing(&whole), ["t/t i64"]);
    assert_eq!(before.table(UNSIGNED).count(..).unwrap(), 2);
    assert_eq!(kind(store.table(UNSIGNED).get(1)), Some(ErrorKind::WrongType));
}

pub(super) fn a_migration_runs_once(case: &Case) {
    let store = case.fresh("migrated");
    store.table(UNSIGNED).put(1, 1).unwrap();
    store.table(UNSIGNED).put(2, 2).unwrap();
    for _start in 0..2 {
        store
            .migrate_table("negate", UNSIGNED, SIGNED, |key, value, new| {
                new.row(-key.cast_signed(), value + 1)
            })
            .unwrap();
    }
    assert_eq!(Vec::from_iter(store.table(SIGNED).iter().map(Result::unwrap)), [(-2, 3), (-1, 2)]);
    assert_eq!(kind(store.table(UNSIGNED).get(1)), Some(ErrorKind::WrongType));
}

pub(super) fn a_loop_over_a_prefix_of_two_parts_writes_raw_values(case: &Case) {
    const FILES: TableDefinition<(Uuid, &str, u8), Bytes> = TableDefinition::new("t/files").raw();
    let store = case.fresh("raw");
    let owner = Uuid::from_u128(7);
    let mut transaction = store.transaction().unwrap();
    transaction.table(FILES).put_ref((owner, "a", 1), &[200; 1024]).unwrap();
    transaction.table(FILES).put_ref((owner, "ab", 2), b"").unwrap();
    for row in transaction.table(FILES).within(owner).prefix("a") {
        let ((name, version), value) = row.unwrap();
        transaction.table(FILES).put((owner, &name, version + 1), value).unwrap();
    }
    assert_eq!(transaction.table(FILES).count(..).unwrap(), 3);
    transaction.commit().unwrap();
    let rows = store.table(FILES).within(owner).within("a").iter();
    assert_eq!(Vec::from_iter(rows.map(Result::unwrap)), [1, 2].map(|key| (key, vec![200; 1024].into())));
    assert_eq!(store.prefix("t/files\0").next().unwrap().unwrap().1.len(), 1025);
}

pub(super) fn only_first_writers_of_one_key_type_pass(case: &Case) {
    let store = case.fresh("first");
    let [mut first, mut same, mut other, mut stale] = [(); 4].map(|()| store.transaction().unwrap());
    first.table(UNSIGNED).put(1, 1).unwrap();
    same.table(UNSIGNED).put(2, 2).unwrap();
    other.table(SIGNED).put(3, 3).unwrap();
    stale.table(UNSIGNED).put(4, 4).unwrap().get(1).unwrap();
    let results = [first, same, other, stale].map(|transaction| kind(transaction.commit()));
    assert_eq!(results, [None, None, Some(ErrorKind::WrongType), Some(ErrorKind::Conflict)]);
    assert_eq!(store.len().unwrap(), 2);

    let store = case.fresh("racing").to_async();
    let unsigned = store.table(UNSIGNED);
    let signed = store.table(SIGNED);
    let (one, two, other) = wait(join3(unsigned.put(1, 1), unsigned.put(2, 2), signed.put(3, 3)));
    let results = [one, two, other].map(|result| result.map(|it| it.applied).map_err(|error| error.kind()));
    let refused = Err(ErrorKind::WrongType);
    assert!([[Ok(true), Ok(true), refused], [refused, refused, Ok(true)]].contains(&results), "{results:?}");
}

pub(super) fn an_error_shows_the_key_of_its_row(case: &Case) {
    struct UserId(i64);
    pentad_any::table_key!(UserId(i64));
    let store = case.fresh("shown");
    let mut transaction = store.transaction().unwrap();
    transaction.increment("t/last id", 40).unwrap();
    let id = UserId(transaction.increment("t/last id", 2).unwrap());
    transaction.table_named::<(&str, UserId), bool>("t/t").unwrap().put(("zoë", id), true).unwrap();
    transaction.commit().unwrap();
    assert_eq!(store.increment("t/last id", 1).unwrap(), 43);

    let table = store.table_named::<(&str, UserId), f64>("t/t").unwrap().within("zoë");
    for error in [table.get(UserId(42)).unwrap_err(), table.put(UserId(42), f64::NAN).unwrap_err()] {
        assert!(error.to_string().contains(r#"("zoë", 42) in the table "t/t""#), "{error}");
    }
}

/// The sum of no floats is -0.0, and its row lay below zero. NaN had one place at each end of the table.
pub(super) fn f47_equal_floats_are_one_key(case: &Case) {
    const SCORES: TableDefinition<(f64, &str), u8> = TableDefinition::new("t/scores");
    let store = case.fresh("zeros").into_store();
    let table = store.table(SCORES);
    let keys = || format!("{:?}", Vec::from_iter(table.keys(..).map(Result::unwrap)));
    table.put((-0.0, "a"), 1).unwrap();
    assert_eq!(store.table(SCORES).within(-0.0).increment("a", 1).unwrap(), 2);
    assert_eq!(table.get_many(&[(0.0, "a"), (-0.0, "a")]).unwrap(), [Some(2); 2]);
    assert_eq!([table.count(..(0.0, "")).unwrap(), table.count(..=(-0.0, "a")).unwrap()], [0, 1]);
    assert_eq!(kind(table.put((f64::NAN, "a"), 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(store.table(SCORES).within(f64::NAN).increment("a", 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(keys(), r#"[(0.0, "a")]"#);
    assert_eq!(table.delete((-0.0, "a")).unwrap().deleted, 1);

    // These are the rows that 0.1.3 stores for -0.0 and NaN.
    let (zero, nan) = (b"\x7f\xff\xff\xff\xff\xff\xff\xff", b"\xff\xf8\0\0\0\0\0\0");
    for (float, name) in [(zero, "b"), (zero, "c"), (zero, "d"), (nan, "e")] {
        store.put([&b"t/scores\0"[..], float, name.as_bytes()].concat(), "7").unwrap();
    }
    assert_eq!([table.get((-0.0, "b")).unwrap(), table.get((f64::NAN, "e")).unwrap()], [Some(7); 2]);
    assert_eq!(wait(store.to_async().table(SCORES).get((-0.0, "b"))).unwrap(), Some(7));
    assert_eq!(table.get_many(&[(1.0, "b"), (-0.0, "c")]).unwrap(), [None, Some(7)]);
    assert!(table.contains_key((-0.0, "b")).unwrap() && table.entry_info((-0.0, "b")).unwrap().is_some());
    assert!(table.set_expiry((-0.0, "b"), std::time::Duration::from_secs(3600)).unwrap());
    assert_eq!(table.increment((-0.0, "d"), 1).unwrap(), 8);
    table.put((-0.0, "b"), 9).unwrap();
    assert_eq!(
        table.delete((-0.0, "c")).unwrap().deleted + table.delete((f64::NAN, "e")).unwrap().deleted,
        2
    );
    assert_eq!(keys(), r#"[(-0.0, "d"), (0.0, "b")]"#);
    assert_eq!(store.table(SCORES).within(-0.0).count(..).unwrap(), 2);
    assert_eq!(table.delete_prefix(-0.0).unwrap(), 2);
}
