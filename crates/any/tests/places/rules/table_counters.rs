//! `increment` of typed tables.

use std::thread;
use std::time::Duration;

use pentad_any::keyspace::wait;
use pentad_any::{Codec, ErrorKind, TableDefinition};

use super::kind;
use crate::state::Case;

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

        table.put_expiring(("a", 1), 5, Duration::from_secs(3600)).unwrap();
        assert_eq!(store.table(definition).within("a").increment(1, -7).unwrap(), -2);
        assert_eq!(table.get(("a", 1)).unwrap(), Some(-2));
        assert_eq!(table.entry_info(("a", 1)).unwrap().unwrap().expires_at(), None);

        let mut transaction = store.transaction().unwrap();
        assert_eq!(transaction.table(definition).increment(("a", 1), 10).unwrap(), 8);
        assert_eq!(transaction.table(definition).increment(("a", 1), 10).unwrap(), 18);
        assert_eq!(table.get(("a", 1)).unwrap(), Some(-2));
        transaction.commit().unwrap();
        assert_eq!(table.get(("a", 1)).unwrap(), Some(18));
    }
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
