//! Increments, and puts that keep the deadline of their key.

use std::time::{Duration, SystemTime};

use pentad_any::keyspace::older_servers::commit_in_transaction;
use pentad_any::keyspace::wait;
use pentad_any::{Batch, Error, ErrorKind, Expect, Expiry, Store};
use pentad_testkit::until;

use super::{commit, kind, listed};
use crate::state::{Case, DEADLINE};

const FAR: Expiry = Expiry::At(DEADLINE);
const FARTHER: Expiry = Expiry::At(DEADLINE + 1);

fn deadline(store: &Store, key: &str) -> Option<u64> {
    store.entry_info(key).unwrap().expect(key).deadline
}

/// An increment removed the deadline, so a rate limit never started again.
pub(super) fn an_increment_keeps_the_deadline(case: &Case) {
    let store = case.fresh("counters").into_store();
    assert_eq!(store.increment_expiring("t/hits", 1, FAR).unwrap(), 1);
    assert_eq!(store.increment("t/hits", 1).unwrap(), 2);
    assert_eq!(store.increment_expiring("t/hits", 1, FARTHER).unwrap(), 3);
    assert_eq!(
        store.transact(|transaction| transaction.increment_expiring("t/hits", 1, FARTHER)).unwrap(),
        4
    );
    assert_eq!(deadline(&store, "t/hits"), Some(DEADLINE));

    store.put("t/total", "5").unwrap();
    store.increment_expiring("t/total", 1, FAR).unwrap();
    store.transact(|transaction| transaction.increment_expiring("t/total", 1, FAR)).unwrap();
    assert_eq!(deadline(&store, "t/total"), None, "only a new counter gets a deadline");

    store.increment_expiring("t/window", 7, Duration::from_millis(1)).unwrap();
    until("the counter expires", || !store.contains_key("t/window").unwrap());
    assert_eq!(store.transact(|transaction| transaction.increment_expiring("t/window", 1, FAR)).unwrap(), 1);
    assert_eq!(deadline(&store, "t/window"), Some(DEADLINE));
}

/// The sum saturated, and the call reported success.
pub(super) fn an_increment_refuses_an_overflow(case: &Case) {
    let database = case.fresh("overflows");
    let store = database.clone().into_store();
    for (key, end, step) in [("t/high", i64::MAX, 1), ("t/low", i64::MIN, -1)] {
        assert_eq!(store.increment(key, end).unwrap(), end);
        let refusals = [
            kind(store.increment(key, step)),
            kind(commit(&database, |batch| batch.put("t/beside", "").increment(key, step))),
            kind(store.transact(|transaction| transaction.increment(key, step))),
        ];
        assert_eq!(refusals, [Some(ErrorKind::InvalidInput); 3]);
    }
    assert_eq!(listed(store.range(case.all())), format!("high={} low={}", i64::MAX, i64::MIN));
}

pub(super) fn any_put_can_keep_the_deadline(case: &Case) {
    let database = case.fresh("kept deadlines");
    let store = database.clone().into_store();
    store.put_expiring("t/session", "1", FAR).unwrap();
    store.put_expiring("t/session", "2", Expiry::Keep).unwrap();
    // A cluster stores such a value in its log only.
    store.put_expiring("t/session", [3; 10_000], Expiry::Keep).unwrap();
    let mut stream = store.stream().unwrap();
    std::io::copy(&mut &[4; 2 << 20][..], &mut stream).unwrap();
    commit(&database, |batch| batch.put_content("t/session", stream.finish().unwrap(), Expiry::Keep))
        .unwrap();
    assert_eq!(store.get("t/session").unwrap().unwrap().len(), 2 << 20);
    assert_eq!(deadline(&store, "t/session"), Some(DEADLINE));

    commit(&database, |batch| {
        batch.put_expiring("t/twice", "1", FAR).put_expiring("t/twice", "2", Expiry::Keep);
        batch.put_expiring("t/new", "1", Expiry::Keep)
    })
    .unwrap();
    assert_eq!(["t/twice", "t/new"].map(|key| deadline(&store, key)), [Some(DEADLINE), None]);
}

pub(super) fn a_transaction_reads_and_keeps_deadlines(case: &Case) {
    let store = case.fresh("deadlines of transactions").into_store();
    let wanted = [
        ("t/stored", Some(DEADLINE)),
        ("t/put", Some(DEADLINE + 1)),
        ("t/renewed", Some(DEADLINE + 1)),
        ("t/deleted", None),
        ("t/absent", None),
    ];
    let time_of = |deadline| SystemTime::UNIX_EPOCH + Duration::from_nanos(deadline);
    for begin in [Store::transaction, Store::begin_write] {
        for (key, _) in wanted {
            store.put_expiring(key, "old", FAR).unwrap();
        }
        store.delete("t/absent").unwrap();
        let mut transaction = begin(&store).unwrap();
        assert_eq!(transaction.expires_at("t/deleted").unwrap(), Some(time_of(DEADLINE)));
        transaction.put_expiring("t/put", "", FARTHER).delete("t/deleted");
        transaction.set_expiry("t/renewed", FARTHER).set_expiry("t/absent", FARTHER);
        for (key, _) in wanted {
            transaction.put_expiring(key, "new", Expiry::Keep);
        }
        // The commit itself must read the deadline of the first key.
        for (key, deadline) in &wanted[1..] {
            assert_eq!(transaction.expires_at(key).unwrap(), deadline.map(time_of), "{key}");
        }
        transaction.commit().unwrap();
        assert_eq!(wanted.map(|(key, _)| (key, deadline(&store, key))), wanted);
    }

    let mut keeping = store.transaction().unwrap();
    keeping.put_expiring("t/stored", "", Expiry::Keep);
    let mut reading = store.transaction().unwrap();
    reading.expires_at("t/stored").unwrap();
    reading.put("t/put", "");
    store.set_expiry("t/stored", FARTHER).unwrap();
    assert_eq!([keeping, reading].map(|it| kind(it.commit())), [Some(ErrorKind::Conflict); 2]);
}

/// A lock cannot stop the time. A put that keeps the deadline must not make the expired key permanent.
pub(super) fn a_key_that_expires_under_a_lock_stays_expired(case: &Case) {
    let store = case.fresh("expiries under a lock").into_store();
    // On a slow machine the key may expire before the transaction, so each attempt gives it longer.
    let mut lives = (0..).map(|doublings| Duration::from_millis(100 << doublings));
    let begun = lives.find_map(|life| {
        store.put_expiring("t/brief", "1", life).unwrap();
        let mut transaction = store.begin_write().unwrap();
        transaction.contains_key("t/brief").unwrap().then_some(transaction)
    });
    let mut transaction = begun.unwrap();
    transaction.put_expiring("t/brief", "2", Expiry::Keep);
    until("the key expires", || !store.contains_key("t/brief").unwrap());
    transaction.commit().unwrap();
    assert_eq!(store.get("t/brief").unwrap(), None);
}

/// A client commits in this way after a node of 0.1.3 has refused its increments.
pub(super) fn a_transaction_can_replace_a_batch_of_increments(case: &Case) {
    let store = case.fresh("older servers").into_store();
    let replace = |fill: &dyn Fn(&mut Batch) -> &mut Batch| {
        let refusal = Error::new(ErrorKind::Unsupported, "upgrade the server");
        wait(commit_in_transaction(&**store.keyspace(), fill(&mut Batch::new()).clone(), refusal))
    };
    let first =
        replace(&|batch| batch.when("t/a", Expect::Absent).put("t/a", "1").increment_expiring("t/n", 2, FAR));
    assert_eq!(first.unwrap().counter, Some(2));
    assert_eq!(replace(&|batch| batch.increment("t/n", 1).increment("t/n", 1)).unwrap().counter, Some(4));

    assert!(!replace(&|batch| batch.when("t/a", Expect::Absent).increment("t/n", 1)).unwrap().applied);
    let refusals = [
        kind(replace(&|batch| batch.ensure("t/a", Expect::Absent).increment("t/n", 1))),
        kind(replace(&|batch| batch.delete("t/a").increment("t/n", i64::MAX))),
        kind(replace(&|batch| batch.delete_prefix("t/").increment("t/n", 1))),
    ];
    assert_eq!(
        refusals,
        [ErrorKind::ConditionFailed, ErrorKind::InvalidInput, ErrorKind::Unsupported].map(Some)
    );
    assert_eq!(listed(store.range(case.all())), "a=1 n=4");
    assert_eq!(deadline(&store, "t/n"), Some(DEADLINE));
}
