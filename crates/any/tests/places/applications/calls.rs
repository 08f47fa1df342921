//! The calls of a transaction of `pentad-any`: their answers, their cost, and their use after an error.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_any::keyspace::{Transaction, wait};
use pentad_any::{Batch, Bytes, ErrorKind, Expiry, KeyRange, TableDefinition, key_hash};
use pentad_keyspace::turns::Claim;
use pentad_testkit::until;

use super::app::App;

pub(super) const ALL: [fn(&App); 5] = [
    random_calls_answer_like_a_map,
    draining_a_queue_is_linear,
    a_failed_commit_fails_again,
    tables_of_two_namespaces_share_a_commit,
    a_renewal_under_a_lock_takes_effect,
];

fn random_calls_answer_like_a_map(app: &App) {
    let mut draws = (0_u64..).map(|number| key_hash(&number.to_le_bytes()));
    let mut below = |limit| draws.next().unwrap() % limit;
    let key = |number: u64| Bytes::from(format!("{number:04}"));
    let stored = || BTreeMap::from_iter(app.store.iter().map(Result::unwrap));
    for _ in 0..6 {
        app.fill("", 80, 0);
        let (mut map, mut transaction) = (stored(), app.store.transaction().unwrap());
        // This range stays open while the transaction writes.
        let (mut rows, mut expected) = (transaction.range(key(0)..key(0)), VecDeque::new());
        for step in 0..100 {
            let start = below(90);
            let (range, value) = (key(start)..key(start + below(30)), key(step));
            match below(16) {
                0..=2 => _ = (transaction.put(key(start), &value), map.insert(key(start), value)),
                3..=5 => _ = (transaction.delete(key(start)), map.remove(&key(start))),
                6 => {
                    map.retain(|key, _| !range.contains(key));
                    transaction.delete_range(range);
                }
                7 => assert_eq!(transaction.pop_first("").unwrap(), map.pop_first()),
                8 => assert_eq!(transaction.pop_last("").unwrap(), map.pop_last()),
                9 => {
                    let keys = [range.end, range.start];
                    assert_eq!(transaction.get_many(&keys).unwrap(), keys.map(|key| map.get(&key).cloned()));
                }
                10 | 11 => {
                    assert_eq!(VecDeque::from_iter(rows.map(Result::unwrap)), expected);
                    expected = map.clone().into_iter().filter(|(key, _)| range.contains(key)).collect();
                    rows = transaction.range(range);
                }
                12 | 13 => assert_eq!(rows.next().transpose().unwrap(), expected.pop_front()),
                _ => assert_eq!(rows.next_back().transpose().unwrap(), expected.pop_back()),
            }
        }
        transaction.commit().unwrap();
        assert_eq!(stored(), map);
    }
}

/// Each range passed all rows that the transaction had deleted.
fn draining_a_queue_is_linear(app: &App) {
    app.fill("job:", 100, 1);
    let mut transaction = app.probed.transaction().unwrap();
    while let Some((job, _)) = transaction.prefix("job:").next().transpose().unwrap() {
        transaction.delete(job).pop_last("job:").unwrap();
    }
    assert_eq!(transaction.commit().unwrap().deleted, 100);
    assert!(app.counters.rows.load(Relaxed) <= 220, "{:?}", app.counters);
}

/// The first call took the writes, so the second one reported the success of an empty transaction.
fn a_failed_commit_fails_again(app: &App) {
    let begin = || {
        let mut transaction = wait(Transaction::begin(Arc::clone(app.probed.keyspace()))).unwrap();
        wait(transaction.get("stock")).unwrap();
        transaction.put("sale", "1".into(), Expiry::Never);
        transaction
    };
    let [failed, conflicted, mut dropped] = [(); 3].map(|()| begin());
    app.store.put("stock", "0").unwrap();
    for (mut transaction, period, kind) in
        [(failed, 1, ErrorKind::Unavailable), (conflicted, 0, ErrorKind::Conflict)]
    {
        for period in [period, 0] {
            app.counters.failure_period.store(period, Relaxed);
            assert_eq!(wait(transaction.commit()).unwrap_err().kind(), kind);
        }
        assert_eq!(wait(transaction.get("sale")).unwrap_err().kind(), kind);
        assert_eq!(wait(transaction.append_to(&mut Batch::new())).unwrap_err().kind(), kind);
    }
    // The turn keeps the commit from ending in its first poll.
    let keyspace = app.store.keyspace();
    let _turn = wait(keyspace.claim(&Claim::of_range(keyspace.name(), &KeyRange::ALL))).unwrap();
    let is_dropped = dropped.commit().now_or_never().is_none();
    assert_eq!(wait(dropped.commit()).unwrap_err().is_outcome_unknown(), is_dropped);
    assert_eq!(app.rows("sale"), []);
}

fn tables_of_two_namespaces_share_a_commit(app: &App) {
    const JOBS: TableDefinition<u32, u32> = TableDefinition::new("jobs");
    let waiting = pentad_any::Store::new(wait(app.store.keyspace().open_namespace("waiting")).unwrap());
    let mut first = 9;
    waiting.table(JOBS).put(first, 0).unwrap();
    let moved = app.store.transact(|transaction| {
        let (job, _) = transaction.in_namespace("waiting")?.table(JOBS).pop_first()?.unwrap();
        if first > 7 {
            first -= 1;
            waiting.table(JOBS).put(first, 0)?;
        }
        transaction.table(JOBS).delete_range(9..);
        transaction.in_namespace(app.store.keyspace().name())?.table(JOBS).put(job, 1)?.get_many(&[7, 8])
    });
    assert_eq!(moved.unwrap(), [Some(1), None]);
    let jobs =
        [&waiting, &app.store].map(|store| Vec::from_iter(store.table(JOBS).iter().map(Result::unwrap)));
    assert_eq!(jobs, [[(8, 0)], [(7, 1)]]);

    let mut lost = app.store.transaction().unwrap();
    assert_eq!(lost.in_namespace("absent").unwrap_err().kind(), ErrorKind::KeyNotFound);
    assert_eq!(lost.commit().unwrap_err().kind(), ErrorKind::KeyNotFound);
}

/// The key expires before the commit, which therefore cannot just change its deadline.
fn a_renewal_under_a_lock_takes_effect(app: &App) {
    let mut transaction = wait(Transaction::begin(Arc::clone(app.store.keyspace()))).unwrap();
    for run in 1..10 {
        let is_live = wait(transaction.info("login")).unwrap().is_some();
        until("the login expires", || !app.store.contains_key("login").unwrap());
        match wait(transaction.set_expiry("login", Expiry::Never).commit()) {
            Ok(_) if is_live => return assert_eq!(app.store.get("login").unwrap().unwrap(), "ada"),
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), ErrorKind::Conflict),
        }
        app.store.put_expiring("login", "ada", run * Duration::from_millis(150)).unwrap();
        transaction = wait(transaction.again()).unwrap();
    }
    panic!("the renewal starves");
}
