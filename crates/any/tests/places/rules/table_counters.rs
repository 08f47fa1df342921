//! `increment` of typed tables.

use std::thread;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use pentad_any::keyspace::wait;
use pentad_any::{AsyncStore, Codec, ErrorKind, Expiry, TableDefinition};

use super::kind;
use crate::site::{Place, Site};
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
    let with_new_codec = store.table(POSTCARD.with_codec(Codec::Json));
    assert_eq!(with_new_codec.increment(("a", 1), 1).unwrap(), 19);
}

/// An increment removed the deadline of its row.
pub(super) fn a_row_keeps_its_deadline(case: &Case) {
    let store = case.fresh("expiring rows").into_store();
    for definition in [JSON, POSTCARD] {
        let table = store.table(definition);
        let key = ("hits", 1);
        assert_eq!(table.increment_expiring(key, 1, Expiry::At(DEADLINE)).unwrap(), 1);
        assert_eq!(table.increment_expiring(key, 1, Expiry::At(DEADLINE + 1)).unwrap(), 2);
        table.put_expiring(key, 10, Expiry::Keep).unwrap();
        assert_eq!(table.increment(key, 1).unwrap(), 11);

        let info = table.entry_info(key).unwrap().unwrap();
        assert_eq!(info.deadline, Some(DEADLINE));
        assert_eq!(
            store.transaction().unwrap().table(definition).expires_at(key).unwrap(),
            info.expires_at()
        );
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
    let unsigned = store.table_named::<u8, u64>("t/unsigned").unwrap();
    unsigned.put(1, i64::MAX.cast_unsigned()).unwrap();
    assert_eq!(unsigned.increment(1, i64::MAX).unwrap(), u64::MAX - 1);
    store.table_named::<u8, i64>("t/unsigned").unwrap().put(2, -1).unwrap();
    let floats = store.table_named::<f32, i64>("t/floats").unwrap();
    assert_eq!([0.0, -0.0].map(|zero| floats.increment(zero, 1).unwrap()), [1, 2]);

    let before = store.sequence().unwrap();
    assert_eq!(kind(small.increment(1, 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(small.increment(1, i64::MIN)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(wide.increment(1, 1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(wide.increment(2, -1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(small.increment(2, 1)), Some(ErrorKind::WrongType));
    assert_eq!(kind(unsigned.increment(1, 2)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(unsigned.increment(2, 1)), Some(ErrorKind::WrongType));
    assert_eq!(kind(unsigned.increment(3, -1)), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(floats.increment(f32::NAN, 1)), Some(ErrorKind::InvalidInput));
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

/// Each increment had a commit of its own, and so a sync.
#[test]
fn concurrent_increments_share_a_commit_whoever_is_dropped_or_refused() {
    const SMALL: TableDefinition<u8, u8> = TableDefinition::new("small");
    for place in [Place::Directory, Place::ServedDirectory, Place::Client] {
        let site = Site::without_elections(place);
        let store = site.database().into_store();
        let before = store.table(SMALL).put(1, 0).unwrap().sequence.unwrap();
        // The lock of another handle keeps the first commit waiting until all calls have begun.
        let lock = store.begin_write().unwrap();
        let counting = AsyncStore::new(store.keyspace().clone());
        let table = counting.table(SMALL);
        let deltas = [1, 1, 1, 300].into_iter().chain([1; 30]);
        let mut calls = Vec::from_iter(deltas.map(|delta| table.increment(1, delta).boxed()));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        // The first two have started a group each. The third is not polled until the others have finished.
        calls.drain(..2);
        let unpolled = calls.remove(0);
        drop(lock);

        let mut sums = wait(join_all(calls)).into_iter();
        assert_eq!(kind(sums.next().unwrap()), Some(ErrorKind::InvalidInput), "{place:?}");
        assert_eq!(Vec::from_iter(sums.map(Result::unwrap)), Vec::from_iter(4..=33));
        assert_eq!(wait(unpolled).unwrap(), 3);
        assert_eq!(store.sequence().unwrap(), before + 2, "{place:?}");
    }
}

#[test]
fn a_negative_number_in_a_busy_unsigned_row_is_reported_and_then_left_alone() {
    let store = pentad_any::Store::in_memory().unwrap();
    let unsigned = store.table_named::<u8, u64>("t").unwrap();
    let signed = store.table_named::<u8, i64>("t").unwrap();
    for (negative, left) in [(-5, Some(-4)), (-1, Some(0))] {
        unsigned.put(1, 0).unwrap();
        unsigned.increment(1, 1).unwrap();
        signed.put(1, negative).unwrap();
        let error = unsigned.increment(1, 1).unwrap_err();
        assert!(error.kind() == ErrorKind::WrongType && error.is_outcome_unknown(), "{error}");
        assert_eq!(signed.get(1).unwrap(), left);

        signed.put(1, negative).unwrap();
        assert!(!unsigned.increment(1, 1).unwrap_err().is_outcome_unknown());
        assert_eq!(signed.get(1).unwrap(), Some(negative));
    }
}
