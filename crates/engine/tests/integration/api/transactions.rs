//! Transactions, and changes that depend on the current value: conflicts, previous values, ranges, deadlines.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use pentad_engine::{Batch, Durability, ErrorKind, Expect, Expiry, Options, Sequence, Store};
use proptest::prelude::*;
use tempfile::TempDir;

fn open(dir: &TempDir) -> Store {
    Options::new().durability(Durability::Os).open(dir.path().join("store")).unwrap()
}

fn filled(dir: &TempDir, rows: &[(&str, &str)]) -> Store {
    let store = open(dir);
    for (key, value) in rows {
        store.put(key, *value).unwrap();
    }
    store
}

fn keys(store: &Store) -> Vec<Vec<u8>> {
    store.range::<&[u8]>(..).keys().map(|key| key.unwrap().to_vec()).collect()
}

#[test]
fn a_transaction_reads_its_own_writes_over_one_moment_and_commits_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("a", "1"), ("b", "2"), ("d", "4")]);
    let mut transaction = store.transaction().unwrap();
    transaction.put("c", "3").delete("a").put("d", "four");
    assert_eq!(transaction.get("c").unwrap().unwrap(), "3");
    assert_eq!(transaction.get("a").unwrap(), None);
    let rows: Vec<_> = transaction.range::<&str>(..).map(|row| row.unwrap()).collect();
    let text = |text: &str| Bytes::from(text.to_owned());
    assert_eq!(rows, [(text("b"), text("2")), (text("c"), text("3")), (text("d"), text("four"))]);
    assert_eq!(transaction.prefix("d").count(), 1);
    let crossed = transaction.range("z".."a");
    assert_eq!(crossed.count(), 0);
    assert_eq!(store.sequence(), Sequence(3), "nothing is there before the commit");
    let outcome = transaction.commit().unwrap();
    assert_eq!((outcome.sequence, outcome.deleted), (Some(Sequence(4)), 1));
    assert_eq!(keys(&store), [b"b", b"c", b"d"]);
}

#[test]
fn f19_only_a_change_of_read_data_is_a_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("read", "1"), ("other", "1"), ("range:1", "1")]);
    let after = |change: &dyn Fn(&Store)| {
        let mut transaction = store.transaction().unwrap();
        transaction.get("read").unwrap();
        transaction.get("absent").unwrap();
        transaction.prefix("range:").next();
        transaction.put("result", "1");
        change(&store);
        let before = store.sequence();
        let result = transaction.commit();
        if result.is_err() {
            assert_eq!(store.sequence(), before, "a conflict takes no sequence");
        }
        result.map(drop).map_err(|error| error.kind())
    };
    let conflict = Err(ErrorKind::Conflict);
    assert_eq!(after(&|_| ()), Ok(()));
    assert_eq!(after(&|store| drop(store.put("other", "2").unwrap())), Ok(()));
    assert_eq!(after(&|store| drop(store.put("read", "2").unwrap())), conflict);
    assert_eq!(
        after(&|store| drop(store.put("read", "2").unwrap())),
        conflict,
        "the same value is a write all the same"
    );
    assert_eq!(after(&|store| drop(store.put("absent", "2").unwrap())), conflict);
    store.delete("absent").unwrap();
    // A key that was created and deleted again, and one that was deleted and created again.
    assert_eq!(
        after(&|store| {
            store.put("absent", "2").unwrap();
            store.delete("absent").unwrap();
            store.maintain().unwrap();
        }),
        conflict
    );
    assert_eq!(after(&|store| drop(store.put("range:2", "a phantom").unwrap())), conflict);
    assert_eq!(after(&|store| drop(store.delete("range:1").unwrap())), conflict);
    assert_eq!(after(&|store| drop(store.put("ranges", "beside it").unwrap())), Ok(()));
    // A read-only transaction sees a single moment, so it never conflicts.
    let mut reader = store.transaction().unwrap();
    reader.get("read").unwrap();
    store.put("read", "3").unwrap();
    assert_eq!(reader.commit().unwrap().sequence, None);
}

/// Transactions in the same commit group must see each other's writes, although no index has them yet.
#[test]
fn f19_transactions_of_many_threads_lose_no_update() {
    let dir = tempfile::tempdir().unwrap();
    let store = Options::new().open(dir.path().join("store")).unwrap();
    const THREADS: u32 = 4;
    const ROUNDS: u32 = 50;
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let store = &store;
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    let done = store.transact(|transaction| {
                        let sum: u32 = transaction
                            .get("sum")?
                            .map_or(0, |value| std::str::from_utf8(&value).unwrap().parse().unwrap());
                        let count = transaction.prefix("entry:").count();
                        assert_eq!(sum as usize, count, "sum and entries are of one moment");
                        transaction.put("sum", (sum + 1).to_string());
                        transaction.put(format!("entry:{thread}:{round}"), "");
                        Ok(())
                    });
                    done.unwrap();
                }
            });
        }
    });
    assert_eq!(store.get("sum").unwrap().unwrap(), (THREADS * ROUNDS).to_string());
    assert_eq!(store.len(), u64::from(THREADS * ROUNDS) + 1);
}

#[test]
fn an_error_ends_a_transaction_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("n", "text")]);
    let failed: Result<(), _> = store.transact(|transaction| {
        transaction.put("other", "1");
        // An error from the caller's own code.
        store.increment("n", 1).map(drop)
    });
    assert_eq!(failed.unwrap_err().kind(), ErrorKind::WrongType);
    assert_eq!(keys(&store), [b"n"]);
    let mut attempts = 0;
    let lost = store.transact(|transaction| {
        attempts += 1;
        transaction.get("n")?;
        store.put("n", "again")?;
        transaction.put("m", "1");
        Ok(())
    });
    assert_eq!((lost.unwrap_err().kind(), attempts), (ErrorKind::Conflict, 100));
}

#[test]
fn an_error_of_the_caller_rolls_a_transaction_back() {
    #[derive(Debug)]
    enum Refusal {
        SoldOut,
        Store(pentad_engine::Error),
    }
    impl From<pentad_engine::Error> for Refusal {
        fn from(error: pentad_engine::Error) -> Self {
            Self::Store(error)
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("stock", "1")]);
    let buyer = "ada".to_owned();
    let buy = |key: &str| {
        store.try_transact(|transaction| {
            transaction.put("order", &buyer).put("count", buyer.as_bytes());
            let left = transaction.get("stock")?.is_some_and(|stock| stock != "0");
            transaction.put("stock", "0");
            if left { Ok(()) } else { Err(Refusal::SoldOut) }?;
            transaction.put(key, "1");
            Ok(())
        })
    };
    buy("first").unwrap();
    std::assert_matches!(buy("second"), Err(Refusal::SoldOut));
    assert_eq!(keys(&store), [&b"count"[..], b"first", b"order", b"stock"]);
    store.close().unwrap();
    std::assert_matches!(buy("third"), Err(Refusal::Store(error)) if error.kind() == ErrorKind::Closed);
}

#[test]
fn a_stream_is_put_by_a_transaction_and_read_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("a", "1")]);
    let mut writer = store.stream().unwrap();
    std::io::Write::write_all(&mut writer, b"streamed").unwrap();
    let stream = writer.finish().unwrap();
    store
        .transact(|transaction| {
            transaction.put("b", stream.clone());
            assert_eq!(transaction.get("b").unwrap_err().kind(), ErrorKind::InvalidInput);
            assert_eq!(transaction.iter().filter(Result::is_err).count(), 1);
            Ok(())
        })
        .unwrap();
    assert_eq!(store.get("b").unwrap().unwrap(), "streamed");
}

#[test]
fn previous_values_are_those_before_each_operation_of_the_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("a", "1"), ("b", "2")]);
    let mut batch = Batch::new();
    batch.put("a", "one").put("a", "uno").delete("b").delete("b").put("c", "3").with_previous();
    let previous = store.commit(batch).unwrap().previous;
    let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    assert_eq!(previous, [text("1"), text("one"), text("2"), None, None]);
    assert_eq!(store.replace("c", "drei").unwrap(), text("3"));
    assert_eq!((store.take("c").unwrap(), store.take("c").unwrap()), (text("drei"), None));
    assert_eq!(store.replace("c", "new").unwrap(), None);
    let mut refused = Batch::new();
    refused.when("c", Expect::Absent).put("c", "x").with_previous();
    let outcome = store.commit(refused).unwrap();
    assert!(!outcome.applied && outcome.previous.is_empty());
    let plain = store.put("c", "y").unwrap();
    assert!(plain.previous.is_empty(), "nobody asked");
}

#[test]
fn a_deadline_is_set_extended_and_taken_away_and_the_value_stays() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("k", "value")]);
    let deadline = || store.entry_info("k").unwrap().unwrap().deadline;
    assert_eq!(deadline(), None);
    let before = store.now();
    assert!(store.set_expiry("k", Expiry::After(Duration::from_secs(60))).unwrap());
    let first = deadline().unwrap();
    assert!(first.0 >= before.0 + 60_000_000_000 && store.get("k").unwrap().unwrap() == b"value");
    assert!(store.set_expiry("k", Expiry::At(pentad_engine::Timestamp(first.0 + 5))).unwrap());
    assert_eq!(deadline().unwrap().0, first.0 + 5);
    assert!(store.set_expiry("k", Expiry::Never).unwrap());
    assert_eq!((deadline(), store.len()), (None, 1));
    assert!(store.set_expiry("k", Expiry::After(Duration::ZERO)).unwrap());
    assert_eq!((store.get("k").unwrap(), store.len()), (None, 0));
    let sequence = store.sequence();
    assert!(!store.set_expiry("k", Expiry::Never).unwrap(), "what has expired does not come back");
    assert_eq!(store.sequence(), sequence, "and that takes no sequence");
    // The file of a long stream is shared, not copied.
    let mut stream = store.stream().unwrap();
    std::io::Write::write_all(&mut stream, &vec![7; 33 << 20]).unwrap();
    let mut batch = Batch::new();
    batch.put("s", stream.finish().unwrap());
    store.commit(batch).unwrap();
    let disk = store.disk_bytes();
    assert!(store.set_expiry("s", Expiry::After(Duration::from_secs(60))).unwrap());
    assert!(store.disk_bytes() < disk + 4096);
    assert_eq!(store.get("s").unwrap().unwrap().len(), 33 << 20);
}

#[test]
fn counters_add_up() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    assert_eq!((store.increment("n", 5).unwrap(), store.increment("n", -7).unwrap()), (5, -2));
    assert_eq!(store.increment("n", i64::MIN).unwrap_err().kind(), ErrorKind::InvalidInput);
}

/// An increment removed the deadline, and no put could keep it.
#[test]
fn f47_increments_and_puts_keep_deadlines() {
    let store = Store::in_memory().unwrap();
    let deadline = |key| store.entry_info(key).unwrap().unwrap().deadline;
    store.put_expiring("n", "1", Duration::from_secs(3600)).unwrap();
    let first = deadline("n");
    assert!(first.is_some());
    store.increment("n", 1).unwrap();
    store.put_expiring("n", "5", Expiry::Keep).unwrap();

    let mut transaction = store.transaction().unwrap();
    transaction.put_expiring("n", "6", Expiry::Keep).put_expiring("n", "7", Expiry::Keep);
    transaction.put_expiring("new", "", Expiry::Keep);
    transaction.commit().unwrap();
    assert_eq!(["n", "new"].map(deadline), [first, None]);
}

/// A commit holds at most 1,048,576 operations, and deleting a range with more keys was refused.
#[test]
fn f14_a_range_of_more_keys_than_a_batch_has_operations_is_deleted_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let keys = u32::try_from(pentad_engine::BATCH_OPERATIONS_MAX).unwrap() + 1;
    for chunk in (0..keys).step_by(1 << 17) {
        let mut batch = Batch::new();
        for n in chunk..(chunk + (1 << 17)).min(keys) {
            batch.put(n.to_be_bytes(), "");
        }
        store.commit(batch).unwrap();
    }
    let log_bytes = store.tail().0;
    assert_eq!(store.delete_range(1_u32.to_be_bytes()..).unwrap(), u64::from(keys) - 1);
    assert!(store.tail().0 - log_bytes < 8 * u64::from(keys), "a few bytes for each key");
    let left = |store: &Store| {
        (store.len(), store.range::<&[u8]>(..).count(), store.get(9_u32.to_be_bytes()).unwrap())
    };
    assert_eq!(left(&store), (1, 1, None));
    store.close().unwrap();
    assert_eq!(left(&open(&dir)), (1, 1, None));
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[0, b'a', 0xff][..]), 0..3)
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>),
    Delete(Vec<u8>),
    DeletePrefix(Vec<u8>),
    DeleteRange(Vec<u8>, Vec<u8>),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => key().prop_map(Step::Put),
        1 => key().prop_map(Step::Delete),
        1 => key().prop_map(Step::DeletePrefix),
        1 => (key(), key()).prop_map(|(from, to)| Step::DeleteRange(from, to)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn f16_ranges_are_deleted_as_from_an_ordered_map_also_amid_a_batch(
        batches in prop::collection::vec(prop::collection::vec(step(), 1..12), 1..6),
    ) {
        let dir = tempfile::tempdir().unwrap();
        // Ranges of three or more keys are deleted by one tombstone.
        let options = Options::new().durability(Durability::Os).range_tombstone_keys(3);
        let store = options.open(dir.path().join("store")).unwrap();
        let mut model = BTreeMap::new();
        for steps in batches {
            let (mut batch, mut deleted) = (Batch::new(), 0);
            for step in steps {
                let before = model.len();
                match step {
                    Step::Put(key) => {
                        batch.put(&key, "v");
                        model.insert(key, ());
                        continue;
                    }
                    Step::Delete(key) => {
                        batch.delete(&key);
                        model.remove(&key);
                    }
                    Step::DeletePrefix(prefix) => {
                        batch.delete_prefix(&prefix);
                        model.retain(|key, ()| !key.starts_with(&prefix));
                    }
                    Step::DeleteRange(from, to) => {
                        batch.delete_range(from.clone()..to.clone());
                        model.retain(|key, ()| *key < from || *key >= to);
                    }
                }
                deleted += before - model.len();
            }
            let outcome = store.commit(batch).unwrap();
            prop_assert_eq!(outcome.deleted, deleted as u64);
            prop_assert_eq!(keys(&store), model.keys().cloned().collect::<Vec<_>>());
            prop_assert_eq!(store.len(), model.len() as u64);
        }
    }
}

#[test]
fn batches_that_are_committed_together_have_their_own_results_and_a_refusal_stops_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(&dir, &[("word", "no number")]);
    let batch = |change: &dyn Fn(&mut Batch)| {
        let mut batch = Batch::new();
        change(&mut batch);
        batch
    };
    let batches = vec![
        batch(&|batch| {
            batch.put("a", "1").put("b", "1");
        }),
        batch(&|batch| {
            batch.when("a", Expect::Absent).put("a", "2");
        }),
        batch(&|batch| {
            batch.increment("word", 1);
        }),
        batch(&|batch| {
            batch.put(vec![0; 70_000], "too long");
        }),
        batch(&|batch| {
            batch.when("a", Expect::Value("1".into())).put("a", "3");
        }),
    ];
    let results = store.commit_all(batches).unwrap();
    let shown: Vec<_> = results.iter().map(|result| result.as_ref().map_err(|error| error.kind())).collect();
    let shown: Vec<_> =
        shown.into_iter().map(|result| result.map(|done| (done.applied, done.sequence))).collect();
    assert_eq!(
        shown,
        [
            Ok((true, Some(Sequence(2)))),
            Ok((false, None)),
            Err(ErrorKind::WrongType),
            Err(ErrorKind::InvalidInput),
            Ok((true, Some(Sequence(3)))),
        ]
    );
    assert_eq!(store.get("a").unwrap().unwrap(), "3");
    assert_eq!(store.commits(Sequence(1)).unwrap().count(), 3, "each is a commit of its own");
    assert!(store.commit_all(Vec::new()).unwrap().is_empty());
    store.close().unwrap();
    let late = store.commit_all(vec![batch(&|batch| {
        batch.put("a", "4");
    })]);
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Closed);
}

/// The batches of one group are judged before any of them is in the index.
#[test]
fn a_condition_on_a_range_sees_the_earlier_commits_of_its_group() {
    type Change = fn(&mut Batch) -> &mut Batch;
    let changes: [(Change, u64, bool); 6] = [
        (|batch| batch.put("s", ""), 3, true),
        (|batch| batch.put("r/4", ""), 3, false),
        (|batch| batch.put("r/1", ""), 3, false),
        (|batch| batch.delete("r/1"), 3, false),
        (|batch| batch.delete("r/1").delete("r/2"), 1, true),
        (|batch| batch.delete("r/1").delete("r/2"), 0, false),
    ];
    for (number, (change, keys, holds)) in changes.into_iter().enumerate() {
        let store = Store::in_memory().unwrap().namespace("inner").unwrap();
        let [mut fill, mut first, mut second] = [(); 3].map(|()| Batch::new());
        fill.put("r/1", "").put("r/2", "").put("r/3", "");
        let since = store.commit(fill).unwrap().sequence.unwrap();
        change(&mut first);
        second.when_range("r/".."r0", keys, since).put("done", "");
        let outcomes = store.commit_all(vec![first, second]).unwrap();
        assert_eq!(outcomes[1].as_ref().unwrap().applied, holds, "change {number}");
    }
}

/// The delete of an expired key writes nothing, so neither commit saw the other.
#[test]
fn f47_two_transactions_do_not_both_take_an_expiring_row() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    store.put_expiring("job", "", Duration::from_secs(3600)).unwrap();
    let takers = ["ada", "bob"].map(|name| {
        let mut transaction = store.transaction().unwrap();
        assert!(transaction.get("job").unwrap().is_some());
        transaction.delete("job").put(name, "has the job");
        transaction
    });
    let mut later = Batch::new();
    later.always().at(pentad_engine::Timestamp(store.now().0 + 7200 * 1_000_000_000));
    store.commit(later).unwrap();

    let results = takers.map(|transaction| transaction.commit().map(drop).map_err(|error| error.kind()));
    assert_eq!(results, [Err(ErrorKind::Conflict); 2]);
}
