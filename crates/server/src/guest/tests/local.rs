//! Tests of the writes that go straight to a store in this process, without a message of the wire protocol.
//!
//! The tests cover batches, drafts, turns and locks.
//!
//! The parent module has the shared setup. Its `start` returns the owner of a store with the keys `shop/a`
//! and `secret`.

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::{Options, Store};
use pentad_keyspace::draft::{Draft, End, Source, Value, Write};
use pentad_keyspace::turns::{Claim, KeySet, Span};
use pentad_keyspace::{Durability, Expect, Expiry, Keyspace, Transaction};
use pentad_local_backend::Directory;
use pentad_protocol::keyspace::write;
use pentad_protocol::security::TOKENS;

use super::*;
use crate::backend::CALL_MAX;

/// Adds the steps of one test case to an empty batch.
type Fill = fn(&mut Batch) -> &mut Batch;

/// Every step and every option, inside and outside of the prefix `shop/`.
const BATCHES: &[Fill] = &[
    |batch| batch.put("shop/b", "1"),
    |batch| batch.put("shop/b", "1").put("b", "1"),
    |batch| batch.put("shop/b", "1").with_previous(),
    |batch| batch.when("shop/a", Expect::Present).put("shop/b", "2"),
    |batch| batch.when("secret", Expect::Unmodified(1)),
    |batch| batch.ensure("shop/a", Expect::Absent),
    |batch| batch.when("shop/a", Expect::Value("1".into())),
    |batch| batch.when_range(KeyRange::prefix("shop/"), 0, 0),
    |batch| batch.when_range(KeyRange::prefix("s"), 0, 0),
    |batch| batch.increment("shop/n", 1),
    |batch| batch.increment("n", 1),
    |batch| batch.set_expiry("shop/a", Expiry::Never),
    |batch| batch.set_expiry("secret", Expiry::Never),
    |batch| batch.rename("shop/a", "shop/c").rename("shop/c", "shop/a"),
    |batch| batch.rename("shop/a", "c"),
    |batch| batch.rename("secret", "shop/c"),
    |batch| batch.delete("shop/b"),
    |batch| batch.delete("b"),
    |batch| batch.delete_with_hashed("shop/h"),
    |batch| batch.put_hashed(7, vec![1]),
    |batch| batch.delete_hashed(7),
    |batch| batch.delete_prefix("shop/n"),
    |batch| batch.delete_prefix("n"),
    |batch| batch.in_namespace("orders").put("shop/b", "1"),
    |batch| batch.in_namespace("absent").put("shop/b", "1"),
    |batch| batch.in_namespace(TOKENS).put("shop/b", "1"),
    |batch| batch.in_namespace("").put("shop/b", "1"),
    |batch| batch.drop_namespace("absent"),
    |batch| batch.put(vec![b'k'; 1 << 16], "1"),
    |batch| {
        batch.keys_max = Some(1);
        batch.put("shop/new", "1")
    },
];

/// A guest whose token has the rights of `grant`, and the store of that token.
fn guest_with(owner: &Guest, grant: Grant) -> (Guest, Arc<Tokens>) {
    let token = Token::draw().unwrap();
    let tokens = Arc::new(Tokens(Mutex::new(Some(token.record(grant)))));
    (owner.with_access(Access::Limited(Bearer::new(&token, Arc::clone(&tokens) as _))), tokens)
}

fn grant(scopes: &[Scope], namespace: Option<&str>, prefix: &'static str) -> Grant {
    let namespace = namespace.map(str::to_owned);
    Grant { scopes: scopes.to_vec(), namespace, prefix: prefix.into(), ..Grant::default() }
}

/// Commits every batch with every token to two equal stores: to one directly, and to the other as a message.
/// Both ways must give the same outcome, or the same kind of error.
#[tokio::test]
async fn f24_a_batch_has_the_rights_and_the_outcome_of_its_message() {
    let read_write = [Scope::Read, Scope::Write];
    let grants = [
        grant(&[Scope::Read], None, ""),
        grant(&[Scope::Write], None, "shop/"),
        grant(&read_write, None, "shop/"),
        grant(&read_write, Some("orders"), ""),
        grant(&read_write, Some(""), ""),
        grant(&[Scope::Admin], None, ""),
    ];
    let (_dir, direct_owner) = start().await;
    let (_other_dir, message_owner) = start().await;
    for owner in [&direct_owner, &message_owner] {
        owner.keyspace().open_namespace("orders").await.unwrap();
    }

    for (grant_index, grant) in grants.iter().enumerate() {
        for (name, prepares_writes) in [("", false), ("", true), ("orders", false)] {
            let [direct_guest, message_guest] = [&direct_owner, &message_owner].map(|owner| {
                let (guest, _) = guest_with(owner, grant.clone());
                if prepares_writes { guest.preparing_writes() } else { guest }
            });
            for (batch_index, fill) in BATCHES.iter().enumerate() {
                let mut batch = Batch::new();
                fill(&mut batch);
                let as_message =
                    write::commit(&message_guest, &*message_guest.keyspace_of(name), batch.clone()).await;
                let direct = direct_guest.keyspace_of(name).commit(batch).await;
                let [as_message, direct] =
                    [as_message, direct].map(|result| result.map_err(|error| error.kind()));
                assert_eq!(
                    direct, as_message,
                    "grant {grant_index}, namespace {name:?}, batch {batch_index}"
                );
            }
        }
    }
}

#[tokio::test]
async fn f24_the_direct_path_of_a_transaction_is_checked_against_the_token() {
    let (_dir, owner) = start().await;
    let (guest, tokens) = guest_with(&owner, grant(&[Scope::Read, Scope::Write], None, "shop/"));
    // Begins a transaction, and makes sure that it takes the direct path. That needs a guest that waits for
    // locks itself.
    let begin = async |guest: &Guest| {
        let transaction = Transaction::begin(guest.clone().waiting_for_locks().keyspace()).await.unwrap();
        let direct = transaction.keyspace().direct().unwrap();
        assert!(direct.can_validate("", &**transaction.view()));
        transaction
    };
    let put = async |guest: &Guest, key: &str| {
        begin(guest).await.put(key, "7".into(), Expiry::Never).commit().await
    };

    // Reads and writes beyond the rights of the token are refused.
    let (reader, _) = shop_guest(&owner, Scope::Read, NO_RATE_LIMIT);
    assert_denied(begin(&guest).await.get("secret").await);
    assert_denied(begin(&guest).await.expiry(b"secret").await);
    assert_denied(begin(&guest).await.first(Scan::new(KeyRange::prefix("s"))).await);
    assert_denied(begin(&guest).await.delete_range(KeyRange::prefix("s")).commit().await);
    assert_denied(put(&guest, "secret").await);
    assert_denied(put(&reader, "shop/a").await);
    assert_denied(Transaction::begin_exclusive(guest.keyspace(), &[]).await);

    // Within the prefix, a transaction can read and delete.
    let mut transaction = begin(&guest).await;
    assert_eq!(transaction.pop(Scan::new(KeyRange::prefix("shop/"))).await.unwrap().unwrap().key, "shop/a");
    assert_eq!(transaction.commit().await.unwrap().deleted, 1);

    // A revocation stops a running scan and an open transaction. The scan checks the token every 256 rows, so
    // it needs more rows than that.
    let mut batch = Batch::new();
    for number in 0..1_000 {
        batch.put(format!("shop/{number}"), "1");
    }
    guest.keyspace().commit(batch).await.unwrap();
    let mut writing = begin(&guest).await;
    let rows = begin(&guest).await.scan(Scan::new(KeyRange::prefix("shop/")));
    tokens.revoke();
    assert_denied(rows.try_collect::<Vec<_>>().await);
    assert_denied(writing.delete("shop/1").commit().await);
}

#[tokio::test]
async fn f01_batches_and_drafts_are_durable_whatever_their_options_say() {
    // By its own options, this store does not sync its commits.
    let open = |disk: &SimDisk| {
        let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::real() };
        Options::new()
            .durability(pentad_engine::Durability::Os)
            .environment(environment)
            .open("/store")
            .unwrap()
    };
    let disk = SimDisk::new(1);
    let store = open(&disk);
    let keyspace = owner_of(&store).waiting_for_locks().keyspace();
    // Whether a key is still there after a power cut that loses all unsynced data, in sectors of 512 bytes.
    let survives = |key| open(&disk.crash_exact(512, &mut |_| false)).get(key).unwrap().is_some();

    let mut batch = Batch::new();
    batch.put("batch", "1").durability = Durability::Deferred;
    keyspace.commit(batch).await.unwrap();
    assert!(survives("batch"));

    let mut transaction = Transaction::begin(keyspace).await.unwrap();
    transaction.put("draft", "1".into(), Expiry::Never).durability(Durability::Deferred);
    transaction.commit().await.unwrap();
    assert!(survives("draft"));
}

#[tokio::test]
async fn f32_rival_transactions_take_the_turns_of_the_store() {
    let (_dir, owner) = start().await;
    let keyspace = owner.keyspace().open_namespace("orders").await.unwrap();
    // Appends one byte to `marks`. After a conflict, the next attempt of the transaction must have a turn.
    let append_mark = async |_| {
        let mut transaction = Transaction::begin(Arc::clone(&keyspace)).await.unwrap();
        loop {
            let marks = transaction.get("marks").await.unwrap().unwrap_or_default();
            transaction.put("marks", [&marks, &b"x"[..]].concat().into(), Expiry::Never);
            match transaction.commit().await {
                Ok(_) => return,
                Err(error) => assert_eq!(error.kind(), ErrorKind::Conflict),
            }
            transaction = transaction.again().await.unwrap();
            assert!(transaction.turn_id().is_some());
        }
    };
    // None of the 32 concurrent appends is lost.
    join_all((0..32).map(append_mark)).await;
    assert_eq!(keyspace.get(Lookup::Key(b"marks"), Default::default()).await.unwrap().unwrap().len(), 32);
}

#[tokio::test(start_paused = true)]
async fn f31_a_wait_behind_the_program_ends_and_a_stopped_server_takes_no_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let owner = owner_of(&store);
    let keyspace = owner.keyspace();
    let program = Directory::new(store);
    // The program locks the main keyspace, past the server. The lock has no lease, because with a lease it
    // would turn the write away on a slow machine.
    let lock =
        pentad_keyspace::wait(program.claim(&Claim::exclusive([""]).with_lease(None))).unwrap().unwrap();

    // A commit waits for the lock until its time limit. It may still be applied, so its outcome is unknown.
    let mut batch = Batch::new();
    batch.put("a", "1");
    let began = tokio::time::Instant::now();
    let error = keyspace.commit(batch.clone()).await.unwrap_err();
    assert_eq!((error.kind(), error.is_outcome_unknown()), (ErrorKind::Unavailable, true));
    assert!(began.elapsed() >= CALL_MAX);

    // The wait for a turn ends too.
    let mut keys = KeySet::default();
    keys.add_key("", b"a");
    let error = keyspace.claim(&Claim::new(keys, Duration::ZERO)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    drop(lock);

    // During the shutdown, a batch and a transaction are refused at once, with a known outcome.
    let mut transaction = Transaction::begin(Arc::clone(&keyspace)).await.unwrap();
    owner.service.host.begin_closing();
    for refused in [keyspace.commit(batch).now_or_never(), transaction.delete("a").commit().now_or_never()] {
        let error = refused.unwrap().unwrap_err();
        assert_eq!((error.kind(), error.is_outcome_unknown()), (ErrorKind::Unavailable, false));
    }
}

/// Regression: writes kept their slots in the server's queue of admission while they waited for a lock, so
/// writes of other keys were refused.
#[tokio::test]
async fn f35_writes_that_wait_for_a_lock_hold_up_no_other_keys() {
    let (_dir, owner) = start().await;
    let keyspace = owner.keyspace();
    let put = |key: &'static str| {
        let mut batch = Batch::new();
        batch.put(key, "1");
        keyspace.commit(batch)
    };
    let mut keys = KeySet::default();
    keys.add_key("", b"locked");
    let claim = Claim::new(keys, Claim::SERVED_LENGTH_MAX).into_lock();
    let (lock, is_lock) = keyspace.claim(&claim).await.unwrap().unwrap();
    assert!(is_lock);

    // One client has 256 slots, so 300 waiting writes would take all of them.
    let mut waiting = std::pin::pin!(join_all((0..300).map(|_| put("locked"))));
    assert!(waiting.as_mut().now_or_never().is_none());
    put("other").await.unwrap();
    assert_eq!(keyspace.get(Lookup::Key(b"locked"), Default::default()).await.unwrap(), None);
    drop(lock);
    assert!(waiting.await.iter().all(Result::is_ok));
}

/// The commit must fail although the row has expired meanwhile. Two holders of a lock could otherwise take
/// the same row, because the delete of an expired key writes nothing.
#[tokio::test]
async fn f32_an_exclusive_transaction_that_has_lost_its_lock_takes_no_expired_row() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SimClock::new(1 << 60);
    let environment = Environment { clock: Arc::new(clock.clone()), ..Environment::real() };
    let store = Options::new().environment(environment).open(dir.path()).unwrap();
    let keyspace = owner_of(&store).keyspace();
    let mut batch = Batch::new();
    batch.put_expiring("job", "1", Duration::from_secs(60));
    keyspace.commit(batch).await.unwrap();

    let mut transaction = Transaction::begin_exclusive(Arc::clone(&keyspace), &[]).await.unwrap();
    assert!(transaction.get("job").await.unwrap().is_some());
    transaction.delete("job").put("taken", "1".into(), Expiry::Never);

    // A commit that names the turn ends the lock, as its time limit would.
    let mut batch = Batch::new();
    batch.put("other", "1").turn = transaction.turn_id();
    keyspace.commit(batch).await.unwrap();

    // After 61 seconds, `job` has expired.
    clock.advance(61_000_000_000);
    assert_eq!(transaction.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
}

/// An empty source of rows, for a draft that never scans.
struct NoRows;

impl Source for NoRows {
    type Row = Bytes;
    type Error = Error;

    fn key(row: &Bytes) -> &Bytes {
        row
    }

    fn own_row(key: Bytes, _: Option<Bytes>) -> Result<Bytes> {
        Ok(key)
    }

    fn poll_row(&mut self, _: End, _: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        Poll::Ready(None)
    }

    fn seek_past(&mut self, _: &Span, _: End) {}

    fn restart(&mut self, _: &Span) {}
}

#[cfg(unix)]
#[tokio::test]
async fn f29_only_the_leader_of_a_shared_store_validates_reads_against_its_view() {
    let dir = tempfile::tempdir().unwrap();
    let [leader, member] = [(); 2].map(|()| Options::new().shared(true).open(dir.path()).unwrap());
    // A transaction notices the write of a rival, whether it runs in the leader or in a member.
    for (store, rival, key) in [(&leader, &member, "a"), (&member, &leader, "b")] {
        let mut transaction = Transaction::begin(owner_of(store).keyspace()).await.unwrap();
        assert_eq!(transaction.get(key).await.unwrap(), None);
        rival.put(key, "1").unwrap();
        let error = transaction.put(key, "2".into(), Expiry::Never).commit().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict);
    }

    // A draft that reaches the commit in a member is a conflict, even though nobody has changed its key. The
    // member stands for a leader that was deposed between its draft and its commit.
    let snapshot = leader.snapshot().unwrap();
    let mut draft = Draft::<Bytes, Expiry, NoRows>::new(pentad_engine::Transaction::MEMORY);
    draft.reads.add_key(b"c");
    draft.write(b"c", Write::Put(Value::Borrowed(b"1"), Expiry::Never));
    let mut batch = leader.batch_of_transaction(None, None);
    let writes = draft.take_writes();
    leader.add_draft(&mut batch, &snapshot, &draft.reads, writes, |_| pentad_engine::Expiry::Never).unwrap();
    assert_eq!(member.commit(batch).unwrap_err().kind(), pentad_engine::ErrorKind::Conflict);
    assert!(leader.get("c").unwrap().is_none());
}

/// The holder of a lock cannot commit on a stopping server. Still the calls behind it waited for its lock, and
/// the shutdown waited for them.
#[tokio::test]
async fn f25_a_stopping_server_lets_no_call_wait_for_a_lock() {
    use pentad_protocol::wire::{self, call, operation, reply};

    let dir = tempfile::tempdir().unwrap();
    let owner = owner_of(&Store::open(dir.path()).unwrap());
    let holder = Transaction::begin_exclusive(owner.keyspace(), &[]).await.unwrap();
    let _active = holder.lease().unwrap().begin_call();

    let put = operation::Kind::Put(wire::Put { key: "k".into(), ..wire::Put::default() });
    let write = wire::Write { operations: vec![put.into()], ..wire::Write::default() };
    let write = call::Kind::Write(wire::WriteRequest { write: Some(write), ..wire::WriteRequest::default() });
    let mut write = Box::pin(owner.call_within(write, crate::backend::TIMEOUT_MAX));
    let ranges = vec![KeyRange::ALL.into()];
    let turn = wire::TurnRequest { ranges, ticket: Some(7), exclusive: true, ..wire::TurnRequest::default() };
    let mut remote_lock = Box::pin(owner.call_within(call::Kind::Turn(turn), CALL_MAX));
    let mut local_lock = Box::pin(Transaction::begin_exclusive(owner.keyspace(), &[]));
    assert!(write.as_mut().now_or_never().is_none());
    assert!(remote_lock.as_mut().now_or_never().is_none());
    assert!(local_lock.as_mut().now_or_never().is_none());

    owner.service.host.begin_closing();
    assert!(remote_lock.now_or_never().is_some(), "the request ends at once");
    assert!(local_lock.now_or_never().is_some_and(|lock| lock.is_err()));

    owner.service.backend.stop(CALL_MAX).await;
    let answer = tokio::time::timeout(pentad_testkit::PATIENCE, write).await.expect("the write is answered");
    assert!(matches!(answer, Ok(reply::Kind::Write(_))) || !answer.unwrap_err().outcome_unknown);
}
