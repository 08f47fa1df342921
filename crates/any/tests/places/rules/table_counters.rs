//! `increment` of typed tables.

use std::thread;

use pentad_any::keyspace::wait;
use pentad_any::{Codec, ErrorKind, Expiry, TableDefinition};

use super::kind;
use crate::state::{Case, DEADLINE};

const JSON: TableDefinition<(&str, u8), i64> = TableDefinition::new("t/json");
const POSTCARD: TableDefinition<(&str, u8), i64> =
    TableDefinition::new("t/postcard").with_codec(Codec::Postcard);

pub(super) fn an_increment_writes_what_a_get_reads(case: &Case) {
    let store = case.fresh("increments").into_store();
    for definition in [JSON, POSTCARD] {
        let table = store.table(definition);
        assert_eq!(table.increment(("a", 1), 300).unwrap(), 300);
        table.put(("a", 2), 300).unwrap();
        let stored =
            Vec::from_iter(store.prefix(format!("{}\0", definition.name())).map(|row| row.unwrap().1));
        assert_eq!(stored[0], stored[1], "an increment uses the codec of a put");
        let other_keys = store.table(definition.with_keys::<bool>());
        assert_eq!(kind(other_keys.increment(true, 1)), Some(ErrorKind::WrongType));

        table.put(("a", 1), 5).unwrap();
        assert_eq!(store.table(definition).within("a").increment(1, -7).unwrap(), -2);
        assert_eq!(table.get(("a", 1)).unwrap(), Some(-2));

        let mut transaction = store.transaction().unwrap();
        assert_eq!(transaction.table(definition).increment(("a", 1), 10).unwrap(), 8);
        assert_eq!(transaction.table(definition).increment(("a", 1), 10).unwrap(), 18);
        assert_eq!(table.get(("a", 1)).unwrap(), Some(-2));
        transaction.commit().unwrap();
        assert_eq!(table.get(("a", 1)).unwrap(), Some(18));
    }
}

/// An increment removed the deadline of its row.
pub(super) fn a_row_keeps_its_deadline(case: &Case) {
    let store = case.fresh("expiring rows").into_store();
    let table = store.table(JSON);
    let key = ("hits", 1);
    assert_eq!(table.increment_expiring(key, 1, Expiry::At(DEADLINE)).unwrap(), 1);
    assert_eq!(table.increment_expiring(key, 1, Expiry::At(DEADLINE + 1)).unwrap(), 2);
    table.put_expiring(key, 10, Expiry::Keep).unwrap();
    assert_eq!(table.increment(key, 1).unwrap(), 11);

    let info = table.entry_info(key).unwrap().unwrap();
    assert_eq!(info.deadline, Some(DEADLINE));
    assert_eq!(store.transaction().unwrap().table(JSON).expires_at(key).unwrap(), info.expires_at());
}

pub(super) fn a_refused_increment_changes_nothing(case: &Case) {
    let store = case.fresh("overflows").into_store();
    let small = store.table_named::<u8, i8>("t/small").unwrap();
    small.put(1, -100).unwrap();
    assert_eq!(small.increment(1, 227).unwrap(), i8::MAX, "only the sum must fit");
    let wide = store.table_named::<u8, u128>("t/wide").unwrap();
    wide.put(1, u128::MAX - 1).unwrap();
    assert_eq!(wide.increment(1, 1).unwrap(), u128::MAX);
    store.table_named::<u8, String>("t/small").unwrap().put_ref(2, "text").unwrap();

    let before = store.sequence().unwrap();
    assert_eq!(kind(small.increment(1, 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(small.increment(1, i64::MIN)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(wide.increment(1, 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(wide.increment(2, -1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(small.increment(2, 1)), Some(ErrorKind::WrongType));
    assert_eq!(store.sequence().unwrap(), before);

    let mut transaction = store.transaction().unwrap();
    let mut table = transaction.table_named::<u8, i8>("t/small").unwrap();
    table.increment(3, 1).unwrap();
    assert_eq!(kind(table.increment(1, 1)), Some(ErrorKind::InvalidInput));
    transaction.commit().unwrap();
    assert_eq!(small.get_many(&[1, 3]).unwrap(), [Some(i8::MAX), Some(1)]);
}

/// Half of the rivals block, and the others are tasks. They also race for the record of the key type.
pub(super) fn fifty_rivals_lose_no_increment(case: &Case) {
    let store = case.fresh("rivals").into_store();
    let mut sums = Vec::new();
    thread::scope(|scope| {
        let mut rivals = Vec::new();
        for _ in 0..25 {
            let asynchronous = store.to_async();
            let task = async move { asynchronous.table(POSTCARD).increment(("hot", 0), 1).await };
            rivals.push(scope.spawn(move || wait(task)));
            rivals.push(scope.spawn(|| store.table(POSTCARD).increment(("hot", 0), 1)));
        }
        for rival in rivals {
            sums.push(rival.join().unwrap().unwrap());
        }
    });
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=50));
    assert_eq!(store.table(POSTCARD).get(("hot", 0)).unwrap(), Some(50));
}
