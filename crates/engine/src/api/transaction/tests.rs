//! Counts the stored rows that the ranges of a transaction examine.

use std::cell::Cell;

use crate::{Batch, Store};

thread_local! {
    pub(super) static ROWS_EXAMINED: Cell<u32> = const { Cell::new(0) };
}

/// Each range once walked over all rows that its transaction had deleted, and added a condition of its own.
#[test]
fn draining_a_queue_examines_few_rows_for_each_and_leaves_one_condition() {
    const ROWS: u32 = 1000;
    let store = Store::in_memory().unwrap();
    let mut batch = Batch::new();
    (0..ROWS).for_each(|number| _ = batch.put(number.to_be_bytes(), ""));
    store.commit(batch).unwrap();
    let mut transaction = store.transaction().unwrap();
    for number in 0..ROWS {
        let mut rows = transaction.prefix([0]);
        let (key, _) = if number % 2 == 0 { rows.next() } else { rows.next_back() }.unwrap().unwrap();
        transaction.delete(key);
    }
    assert!(ROWS_EXAMINED.get() <= 3 * ROWS, "{} rows", ROWS_EXAMINED.get());
    assert_eq!(transaction.scope().take_reads().ranges.len(), 1);
    assert_eq!(transaction.commit().unwrap().deleted, u64::from(ROWS));
}
