//! The reads of a transaction in plain and shared stores: their rows, their conflicts and their failures.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use pentad_engine::env::FileExt;
use pentad_engine::{Batch, Durability, ErrorKind, Options, Rows, Store, TableDefinition, Transaction};
use proptest::prelude::*;

const JOBS: TableDefinition<u32, u32> = TableDefinition::new("jobs");

fn in_both_stores(test: impl Fn(&Store)) {
    for is_shared in [false, cfg!(unix)] {
        let dir = tempfile::tempdir().unwrap();
        test(&Options::new().durability(Durability::Os).shared(is_shared).open(dir.path()).unwrap());
    }
}

/// A transaction once committed a count that included the errors of its range.
#[test]
#[expect(clippy::disallowed_methods, reason = "a shared store needs real files, and the test damages one")]
fn f31_a_transaction_with_a_failed_read_does_not_commit() {
    let reads: [(fn(&mut Transaction), _); 5] = [
        (|transaction| _ = transaction.get("bad"), ErrorKind::Damaged),
        (|transaction| _ = transaction.get_many(&["a", "bad"]), ErrorKind::Damaged),
        (|transaction| _ = transaction.iter().count(), ErrorKind::Damaged),
        (|transaction| _ = transaction.last("b"), ErrorKind::Damaged),
        (|transaction| assert!((0..2).all(|_| transaction.pop_first("b").is_err())), ErrorKind::Damaged),
    ];
    in_both_stores(|store| {
        store.put(JOBS.key(&1), "no number").unwrap();
        store.put("bad", "precious").unwrap();
        for path in std::fs::read_dir(store.path()).unwrap().map(|entry| entry.unwrap().path()) {
            if path.extension().is_some_and(|extension| extension == "log") {
                let at = std::fs::read(&path).unwrap().windows(8).position(|bytes| bytes == b"precious");
                let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
                file.write_all_at(b"?", at.unwrap() as u64).unwrap();
            }
        }
        let before = store.sequence();
        for (read, kind) in reads {
            let mut reader = store.transaction().unwrap();
            read(&mut reader);
            assert_eq!(reader.commit().unwrap_err().kind(), kind);
            let written = store.transact(|transaction| {
                read(transaction.put("result", ""));
                Ok(())
            });
            assert_eq!(written.unwrap_err().kind(), kind);
        }
        assert_eq!(store.sequence(), before);
        let mut migration = store.transaction().unwrap();
        assert_eq!(migration.table(JOBS).get(1).unwrap_err().kind(), ErrorKind::WrongType);
        migration.table(JOBS).delete(1);
        assert_eq!(migration.commit().unwrap().deleted, 1, "a row of another type was read in full");
    });
}

#[test]
fn f31_a_transaction_does_not_mistake_a_new_namespace_for_a_dropped_one() {
    in_both_stores(|store| {
        let old = store.namespace("jobs").unwrap();
        old.put("key", "old").unwrap();
        let [mut reader, mut writer, mut late] = [(); 3].map(|()| store.transaction().unwrap());
        store.drop_namespace("jobs").unwrap();
        let new = store.namespace("jobs").unwrap();
        assert_eq!(reader.in_namespace(&old).get("key").unwrap().unwrap(), "old");
        reader.in_namespace(store).put("copy", "old");
        writer.in_namespace(&old).put("key", "lost");
        late.in_namespace(&new).get("key").unwrap();
        let kinds = [reader, writer, late].map(|transaction| transaction.commit().unwrap_err().kind());
        assert_eq!(kinds, [ErrorKind::KeyNotFound, ErrorKind::KeyNotFound, ErrorKind::Conflict]);
        let mut foreign = store.transaction().unwrap();
        foreign.in_namespace(&Store::in_memory().unwrap());
        assert_eq!(foreign.commit().unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!((store.len(), new.len()), (0, 0));
    });
}

/// A consumer of a queue once conflicted with the producer at its far end.
#[test]
fn f19_a_transaction_conflicts_with_the_part_of_a_range_that_it_read() {
    type Read = fn(&mut Transaction) -> Option<Rows>;
    // The last digits of the keys that conflict under `transact`, and with a commit by the caller.
    let reads: [(Read, &str, &str); 8] = [
        (|t| t.prefix("q").next().and(None), "12", "12345"),
        (|t| t.prefix("q").next_back().and(None), "45", "12345"),
        (|t| t.prefix("q").nth(2).and(None), "12345", "12345"),
        (|t| Some(t.prefix("q")), "12345", "12345"),
        (|t| t.pop_first("q").unwrap().and(t.pop_last("q").unwrap()).and(None), "1245", "1245"),
        (|t| t.delete("q2").first("q").unwrap().and(None), "1234", "1234"),
        (|t| t.get_many(&["q2", "q3"]).unwrap().pop().and(None), "23", "23"),
        (|t| t.delete_prefix("q").get("q2").unwrap().and(None), "", ""),
    ];
    in_both_stores(|store| {
        let queue = store.namespace("queue").unwrap();
        let refill = || {
            let mut batch = Batch::new();
            batch.delete_prefix("q").put("q2", "").put("q4", "");
            queue.commit(batch).unwrap();
        };
        for (number, (read, under_transact, by_caller)) in reads.into_iter().enumerate() {
            for digit in '1'..='5' {
                let run = |transaction: &mut Transaction| {
                    let rows = read(transaction.put("result", "").in_namespace(&queue));
                    queue.put(format!("q{digit}"), "").map(|_| rows)
                };
                refill();
                let mut runs = 0;
                let counted = |transaction: &mut Transaction| {
                    runs += 1;
                    if runs == 1 { run(transaction) } else { Ok(None) }
                };
                store.transact(counted).unwrap();
                assert_eq!(runs > 1, under_transact.contains(digit), "read {number}, key {digit}");
                refill();
                let mut transaction = store.transaction().unwrap();
                run(&mut transaction).unwrap();
                assert_eq!(
                    transaction.commit().is_err(),
                    by_caller.contains(digit),
                    "read {number}, key {digit}"
                );
            }
        }
    });
}

#[test]
fn tables_of_several_namespaces_change_in_one_commit() {
    in_both_stores(|store| {
        let done = store.namespace("done").unwrap();
        (1..=6).for_each(|job| _ = store.table(JOBS).put(job, job * 10).unwrap());
        let mut transaction = store.transaction().unwrap();
        let mut jobs = transaction.table(JOBS);
        assert_eq!([jobs.pop_first().unwrap(), jobs.pop_last().unwrap()], [Some((1, 10)), Some((6, 60))]);
        jobs.delete_range(3..5);
        assert_eq!([jobs.first().unwrap(), jobs.last().unwrap()], [Some((2, 20)), Some((5, 50))]);
        assert_eq!(jobs.get_many(&[5, 4]).unwrap(), [Some(50), None]);
        assert_eq!(jobs.range(2..).rev().map(|row| row.unwrap().0).collect::<Vec<_>>(), [5, 2]);
        transaction.in_namespace(&done).table(JOBS).put(1, 10).unwrap();
        assert_eq!(transaction.commit().unwrap().deleted, 4);
        assert_eq!((store.len(), done.table(JOBS).get(1).unwrap(), store.sequence().0), (2, Some(10), 7));
    });
}

fn key() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(prop::sample::select(&[0, 1, b'a', 0xff][..]), 0..4).prop_map(Bytes::from)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Ranges stay open during later writes, and must return the rows that they had when they began.
    #[test]
    fn f16_a_transaction_reads_and_commits_like_an_ordered_map(
        stored in prop::collection::vec(key(), 0..150),
        steps in prop::collection::vec((0..24, key(), key(), any::<bool>()), 1..120),
        is_named: bool,
    ) {
        let store = Store::in_memory().unwrap();
        let store = if is_named { store.namespace("inner").unwrap() } else { store };
        let mut model: BTreeMap<_, _> = stored.into_iter().map(|key| (key, Bytes::from("stored"))).collect();
        model.iter().for_each(|(key, value)| _ = store.put(key, value).unwrap());
        let mut transaction = store.transaction().unwrap();
        let mut ranges: Vec<(Rows, VecDeque<_>)> = Vec::new();
        for (step, key, other, is_forward) in steps {
            let prefix = &key[..key.len() / 3];
            let rows = model.clone().into_iter();
            let mut prefixed = model.clone().into_iter().filter(|(key, _)| key.starts_with(prefix));
            match step {
                0..4 => drop((transaction.put(&key, &other), model.insert(key.clone(), other))),
                4..9 => drop((transaction.delete(&key), model.remove(&key))),
                9 if is_forward => {
                    transaction.delete_range::<Bytes>(&key..=&other);
                    model.retain(|held, _| *held < key || *held > other);
                }
                9 => {
                    transaction.delete_prefix(&key);
                    model.retain(|held, _| !held.starts_with(&key));
                }
                10 => {
                    let expected = [&key, &other].map(|key| model.get(key).cloned());
                    prop_assert_eq!(transaction.get_many(&[&key, &other]).unwrap(), expected);
                }
                11 => {
                    let expected = rows.filter(|(held, _)| key <= *held && *held < other).collect();
                    ranges.push((transaction.range::<Bytes>(&key..&other), expected));
                }
                12..15 => ranges.push((transaction.prefix(prefix), prefixed.collect())),
                _ => {
                    let (popped, expected) = if is_forward {
                        (transaction.pop_first(prefix), prefixed.next())
                    } else {
                        (transaction.pop_last(prefix), prefixed.next_back())
                    };
                    prop_assert_eq!(&popped.unwrap(), &expected);
                    expected.and_then(|(key, _)| model.remove(&key));
                }
            }
            for (rows, expected) in &mut ranges {
                let (row, expected) =
                    if is_forward { (rows.next(), expected.pop_front()) } else { (rows.next_back(), expected.pop_back()) };
                prop_assert_eq!(row.transpose().unwrap(), expected);
            }
        }
        transaction.commit().unwrap();
        let rows = store.iter().map(|row| row.map(|(key, value)| (key, value.into())).unwrap());
        prop_assert_eq!(store.len(), model.len() as u64);
        prop_assert_eq!(rows.collect::<BTreeMap<_, Bytes>>(), model);
    }
}
