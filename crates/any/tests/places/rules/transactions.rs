//! Optimistic transactions, and typed tables.

use std::thread;

use pentad_any::keyspace::{Blocking, Transaction, wait};
use pentad_any::{Batch, BatchTables as _, ErrorKind, Expiry, Row, Scan, TableDefinition};

use super::{commit, kind, listed, text};
use crate::state::Case;

pub(super) fn the_first_commit_after_the_state_is_a_transaction(case: &Case) {
    let mut transaction = case.database.transaction().unwrap();
    assert_eq!(
        (transaction.get("t/a").unwrap().unwrap(), transaction.get("t/z").unwrap()),
        ("A".into(), None)
    );
    assert_eq!(listed(transaction.prefix("t/b/2")), "b/2=B/2");
    transaction.put("t/z", "new");
    assert_eq!(transaction.commit().unwrap().sequence, Some(case.newest + 1));
}

pub(super) fn a_transaction_reads_its_own_writes(case: &Case) {
    let store = case.fresh("own writes");
    commit(&store, |batch| batch.put("t/a", "1").put("t/b", "1").put("t/d", "1").put("t/e", "1")).unwrap();
    let mut transaction = wait(Transaction::begin(store.keyspace().clone())).unwrap();
    transaction
        .put("t/b", "2".into(), Expiry::Never)
        .put("t/c", "2".into(), Expiry::Never)
        .delete("t/e")
        .delete("t/f");
    let mut rows = |reverse, limit| {
        let rows = transaction.scan(Scan { reverse, limit, ..Scan::new(case.all()) });
        listed(Blocking(rows).map(|row| row.map(Row::into_pair)))
    };
    assert_eq!([rows(false, 9), rows(true, 3), rows(true, 1)], ["a=1 b=2 c=2 d=1", "d=1 c=2 b=2", "d=1"]);
    assert_eq!(listed(store.range(case.all())), "a=1 b=1 d=1 e=1");
    wait(transaction.commit()).unwrap();
    assert_eq!(listed(store.range(case.all())), "a=1 b=2 c=2 d=1");
}

pub(super) fn a_change_to_what_was_read_is_a_conflict(case: &Case) {
    let store = case.fresh("conflicts");
    for (changed, is_conflict) in
        [("t/key", true), ("t/absent", true), ("t/range/2", true), ("t/unread", false)]
    {
        commit(&store, |batch| batch.delete_prefix(case.prefix).put("t/key", "same").put("t/range/1", ""))
            .unwrap();
        let mut transaction = store.transaction().unwrap();
        assert_eq!(["t/key", "t/absent"].map(|key| transaction.get(key).unwrap().is_some()), [true, false]);
        assert_eq!(transaction.prefix("t/range/").count(), 1);
        transaction.put("t/result", "");
        store.put(changed, "same").unwrap();
        assert_eq!(kind(transaction.commit()), is_conflict.then_some(ErrorKind::Conflict), "{changed}");
        assert_eq!(store.contains_key("t/result").unwrap(), !is_conflict);
    }
}

pub(super) fn a_hot_key_loses_no_update(case: &Case) {
    let store = case.fresh("hot");
    let append = |letter: char| {
        store.transact(|transaction| {
            let letters = transaction.get("t/letters")?.unwrap_or_default();
            transaction.put("t/letters", format!("{}{letter}", text(&letters)));
            Ok(())
        })
    };
    thread::scope(|scope| {
        for letter in 'a'..='d' {
            scope.spawn(move || (0..5).for_each(|_| append(letter).unwrap()));
        }
    });
    let mut letters = store.get("t/letters").unwrap().unwrap().to_vec();
    letters.sort_unstable();
    assert_eq!(letters, b"aaaaabbbbbcccccddddd");
}

pub(super) fn tables_share_a_transaction(case: &Case) {
    const STOCK: TableDefinition<&str, u64> = TableDefinition::new("t/stock");
    const ORDERS: TableDefinition<(&str, u32), String> = TableDefinition::new("t/orders");
    let store = case.fresh("tables");
    let mut batch = Batch::new();
    batch.table(STOCK).put("tea", 3).unwrap();
    batch.table(ORDERS).put(("ada", 9), "salt".to_owned()).unwrap();
    store.commit(batch).unwrap();
    let before = store.snapshot().unwrap();
    let sale = store.transact(|sale| {
        let left = sale.table(STOCK).get("tea")?.unwrap() - 1;
        let ((_, last), _) = sale.table(ORDERS).prefix("ada").last().unwrap()?;
        sale.table(STOCK).put("tea", left)?;
        sale.table(ORDERS).put(("ada", last + 1), "tea".to_owned()).map(drop)
    });
    sale.unwrap();
    let numbers: Vec<_> = store.table(ORDERS).iter().rev().map(|row| row.unwrap().0.1).collect();
    assert_eq!(numbers, [10, 9]);
    assert_eq!(
        [before.table(STOCK).get("tea").unwrap(), store.table(STOCK).get("tea").unwrap()],
        [Some(3), Some(2)]
    );
    store.put("t/stock\0tea", "many").unwrap();
    assert_eq!(kind(store.table(STOCK).get("tea")), Some(ErrorKind::WrongType));
}
