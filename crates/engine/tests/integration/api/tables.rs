//! Typed tables, in every place where they can be opened.

use std::time::Duration;

use pentad_engine::{Batch, ErrorKind, Store, TableDefinition};

const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
const TEMPERATURES: TableDefinition<i64, f64> = TableDefinition::new("stock2");
const ORDERS: TableDefinition<(&str, u32), Vec<String>> = TableDefinition::new("orders");

#[test]
fn rows_of_a_table_are_in_the_order_of_their_keys_and_apart_from_others() {
    let store = Store::in_memory().unwrap();
    store.put("stock", "a key like the name of a table").unwrap();
    let temperatures = store.table(TEMPERATURES);
    for hour in [3, -1, 0, i64::MIN, i64::MAX] {
        temperatures.put(hour, 0.5).unwrap();
    }
    store.table(STOCK).put("tea", 3).unwrap();
    let hours = |rows: &mut dyn Iterator<Item = pentad_engine::Result<(i64, f64)>>| {
        rows.map(|row| row.unwrap().0).collect::<Vec<_>>()
    };
    assert_eq!(hours(&mut temperatures.iter()), [i64::MIN, -1, 0, 3, i64::MAX]);
    assert_eq!(hours(&mut temperatures.range(-1..3).rev()), [0, -1]);
    assert_eq!(hours(&mut temperatures.range(..=0)), [i64::MIN, -1, 0]);
    assert_eq!(store.table(STOCK).iter().count(), 1);
    temperatures.delete(3).unwrap();
    assert_eq!((temperatures.get(3).unwrap(), temperatures.get(0).unwrap()), (None, Some(0.5)));
}

#[test]
fn a_prefix_is_the_first_part_of_a_tuple_or_the_beginning_of_a_text() {
    let store = Store::in_memory().unwrap();
    let orders = store.table(ORDERS);
    for (customer, number) in [("ada", 2), ("ada", 1), ("adam", 1), ("ad", 9)] {
        orders.put((customer, number), vec![customer.to_owned()]).unwrap();
    }
    let of_ada: Vec<_> = orders.prefix("ada").map(|row| row.unwrap().0).collect();
    assert_eq!(of_ada, [("ada".to_owned(), 1), ("ada".to_owned(), 2)]);
    store.table(STOCK).put("tea", 1).unwrap();
    assert_eq!(store.table(STOCK).prefix("te").count(), 1);
}

#[test]
fn transactions_batches_and_snapshots_are_of_several_tables() {
    let store = Store::in_memory().unwrap();
    let mut batch = Batch::new();
    batch.table(STOCK).put("tea", 2).unwrap().put("salt", 0).unwrap().delete("salt");
    batch.table(ORDERS).put_expiring(("ada", 1), Vec::new(), Duration::from_secs(1000)).unwrap();
    store.commit(batch).unwrap();
    let before = store.snapshot().unwrap();
    store
        .transact(|transaction| {
            let mut stock = transaction.table(STOCK);
            let left = stock.get("tea")?.unwrap_or(0) - 1;
            stock.put("tea", left)?;
            assert_eq!(stock.get("tea")?, Some(1), "it sees what it wrote");
            assert_eq!(
                (stock.iter().count(), stock.prefix("s").count(), stock.range("t"..).count()),
                (1, 0, 1)
            );
            transaction.table(ORDERS).put(("ada", 2), vec!["tea".to_owned()])?;
            Ok(())
        })
        .unwrap();
    assert_eq!((before.table(STOCK).get("tea").unwrap(), before.table(ORDERS).iter().count()), (Some(2), 1));
    assert_eq!((store.table(STOCK).get("tea").unwrap(), store.table(ORDERS).iter().count()), (Some(1), 2));
}

#[test]
fn a_row_that_is_of_other_types_is_an_error_and_names_its_key() {
    let store = Store::in_memory().unwrap();
    store.put("stock\0tea", "\"three\"").unwrap();
    store.put("stock2\0short", "1").unwrap();
    let error = store.table(STOCK).get("tea").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WrongType);
    assert!(error.to_string().contains("tea") && error.to_string().contains("u64"), "{error}");
    let error = store.table(TEMPERATURES).iter().next().unwrap().unwrap_err();
    assert!(error.kind() == ErrorKind::WrongType && error.to_string().contains("short"), "{error}");
}

/// The default parser of JSON rounds some numbers to their neighbours.
#[test]
fn fractions_come_back_exactly() {
    const SHARES: TableDefinition<u32, Vec<f64>> = TableDefinition::new("shares");
    let (store, shares) = (Store::in_memory().unwrap(), Vec::from_iter((1..200).map(|n| 1.0 / f64::from(n))));
    store.table(SHARES).put(1, &shares).unwrap();
    assert_eq!(store.table(SHARES).get(1).unwrap(), Some(shares));
}

/// -0.0 and 0.0 were two rows, and a put took NaN.
#[test]
fn f47_equal_floats_are_one_key_and_old_rows_stay_reachable() {
    const SCORES: TableDefinition<f32, u8> = TableDefinition::new("scores");
    const OLD_KEY: &[u8] = b"scores\0\x7f\xff\xff\xff";
    let store = Store::in_memory().unwrap();
    let table = store.table(SCORES);
    store.put(OLD_KEY, "7").unwrap();
    assert_eq!(table.get(-0.0).unwrap(), Some(7));
    assert_eq!(store.transaction().unwrap().table(SCORES).get(-0.0).unwrap(), Some(7));
    assert_eq!([table.range(..-0.0).count(), table.range(-0.0..=-0.0).count()], [0, 1]);
    table.put(-0.0, 8).unwrap();
    assert_eq!((table.get(0.0).unwrap(), table.iter().count()), (Some(8), 1));
    table.put(f32::NAN, 9).unwrap_err();

    store.put(OLD_KEY, "7").unwrap();
    table.delete(-0.0).unwrap();
    assert_eq!(table.iter().count(), 0);
}
