//! Tests the parts of a batch that transactions need: conditions on ranges, previous values, turns, staged values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    Batch, Bytes, ErrorKind, Expiry, KeyRange, Keyspace, Staged, Transaction, wait, wait_for,
};

use crate::stores::{Stores, commit, get};

#[test]
fn a_condition_on_a_range_notices_every_change_in_it() {
    let stores = Stores::in_memory();
    let keyspace = stores.new_store().keyspace();
    let holds = |keys, since| {
        commit(&*keyspace, |batch| batch.when_range(KeyRange::prefix("a"), keys, since)).applied
    };
    commit(&*keyspace, |batch| batch.put("a1", "1").put_expiring("a2", "2", Duration::from_secs(1)));
    commit(&*keyspace, |batch| batch.put("b", "outside"));
    assert_eq!([holds(2, 1), holds(1, 1), holds(3, 1), holds(2, 0)], [true, false, false, false]);
    stores.pass(Duration::from_secs(1));
    assert_eq!([holds(2, 2), holds(1, 2)], [false, true]);
    let outcome =
        commit(&*keyspace, |batch| batch.with_previous().delete("a1").put("a2", "x").put("a2", "y"));
    assert_eq!(outcome.previous, [Some("1".into()), None, Some("x".into())]);
    assert_eq!([holds(1, 2), holds(1, 3)], [false, true]);
    assert!(commit(&*keyspace, |batch| batch.when_range(KeyRange::new("b".."a"), 0, 0)).applied);
}

/// Adds one to the counter, and returns the number of attempts.
async fn increment(keyspace: Arc<dyn Keyspace>) -> u32 {
    let mut transaction = Transaction::begin(keyspace).await.unwrap();
    for attempts in 1.. {
        let value = transaction.get("hot").await.unwrap().unwrap();
        let number: u64 = str::from_utf8(&value).unwrap().parse().unwrap();
        transaction.put("hot", (number + 1).to_string().into(), Expiry::Never);
        match transaction.commit().await {
            Ok(_) => return attempts,
            Err(error) => assert_eq!(error.kind(), ErrorKind::Conflict),
        }
        transaction = transaction.again().await.unwrap();
    }
    unreachable!("a transaction gives up first")
}

#[test]
fn transactions_and_plain_writes_share_a_hot_key() {
    let keyspace = Stores::in_memory().new_store().keyspace();
    commit(&*keyspace, |batch| batch.put("hot", "0"));
    let is_done = AtomicBool::new(false);
    let (plain, attempts) = thread::scope(|scope| {
        let plain = scope.spawn(|| {
            let running = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
            running.filter(|_| commit(&*keyspace, |batch| batch.increment("hot", 1)).applied).count()
        });
        let run = || (0..10).map(|_| wait(increment(keyspace.clone()))).max().unwrap();
        let attempts = [(); 8].map(|()| scope.spawn(run)).map(|thread| thread.join());
        is_done.store(true, Ordering::Relaxed);
        (plain.join().unwrap(), attempts.map(Result::unwrap))
    });
    assert_eq!(get(&*keyspace, "hot"), Some((80 + plain).to_string().into()));
    // The second attempt has a turn. It loses only if its thread stands still for a second.
    assert!(attempts.iter().all(|attempts| *attempts <= 4), "{attempts:?}");
}

#[test]
fn a_turn_that_is_never_ended_holds_up_writes_only_for_a_while() {
    let keyspace = Stores::in_memory().new_store().keyspace();
    let began = Instant::now();
    let _turn = wait(keyspace.claim(&Claim::of_range("", &KeyRange::prefix("a")))).unwrap().unwrap();
    let mut batch = Batch::new();
    batch.put("a1", "v");
    assert!(wait_for(keyspace.commit(batch), Duration::from_secs(60)).unwrap().unwrap().applied);
    assert!(began.elapsed() >= Duration::from_secs(1), "the write did not wait for the turn");
}

fn staged(keyspace: &dyn Keyspace, value: &[u8]) -> Staged {
    let mut upload = keyspace.upload().unwrap();
    upload.write(value).unwrap();
    upload.finish().unwrap()
}

#[test]
fn a_staged_value_can_be_put_twice_but_only_into_its_store() {
    let stores = Stores::in_memory();
    let (keyspace, other) = (stores.new_store().keyspace(), stores.new_store().keyspace());
    let value = Bytes::from(vec![7; 20_000]);
    let long = staged(&*keyspace, &value);
    let put = |keyspace: &dyn Keyspace, key| {
        let mut batch = Batch::new();
        batch.put_content(key, long.clone(), Expiry::Never);
        wait(keyspace.commit(batch)).map(drop).map_err(|error| error.kind())
    };
    let remove = |key| {
        commit(&*keyspace, |batch| batch.delete(key));
        wait(keyspace.prune(u64::MAX)).unwrap();
    };
    assert_eq!(
        [put(&*other, "a"), put(&*keyspace, "a"), put(&*keyspace, "b")],
        [Err(ErrorKind::InvalidInput), Ok(()), Ok(())]
    );
    remove("a");
    assert_eq!(get(&*keyspace, "b"), Some(value));
    remove("b");
    assert_eq!(put(&*keyspace, "c"), Err(ErrorKind::InvalidInput));

    let (empty, number) = (staged(&*keyspace, b""), staged(&*keyspace, b"41"));
    let outcome = commit(&*keyspace, |batch| {
        batch.put_content("e", empty, Expiry::Never).put_content("n", number, Expiry::Never).increment("n", 1)
    });
    assert_eq!((outcome.counter, get(&*keyspace, "e")), (Some(42), Some(Bytes::new())));
}
