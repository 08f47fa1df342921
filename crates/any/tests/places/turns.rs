//! Turns beside clients that are dead, idle or very busy.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{select, try_join_all};
use futures_util::stream::FuturesUnordered;
use pentad_any::keyspace::turns::{Claim, FENCE, KeySet};
use pentad_any::keyspace::{Expect, KeyRange, Result, Turn, wait, wait_for};
use pentad_any::{Batch, Client, Database, ErrorKind, Options, TableDefinition};
use pentad_client::Transport as _;
use pentad_client::wire::{TurnRequest, call};
use pentad_testkit::{PATIENCE, until};
use tokio::runtime::Builder;
use tokio::sync::Notify;

use crate::site::{Place, Site};

fn lock(store: &Database, key: &str, length: Duration) -> Result<Option<Turn>> {
    let mut keys = KeySet::default();
    keys.add_key("", key.as_bytes());
    Ok(wait(store.keyspace().claim(&Claim::new(keys, length).into_lock()))?.map(|(turn, _)| turn))
}

/// Shows that `work` does not wait until a turn of `length` runs out: an older turn of that length outlives it.
/// A stalled machine only causes another attempt.
fn ends_before_a_turn_runs_out(store: &Database, length: Duration, work: impl Fn()) {
    until("an older turn outlives the work", || {
        let Some(older) = lock(store, "older", length).unwrap() else { return false };
        work();
        let mut fenced = Batch::new();
        fenced.when("older", Expect::Unmodified(FENCE)).put("older", "").turn = Some(older.id);
        store.commit(fenced).unwrap().applied
    });
}

/// A killed client with forty threads blocked its key for forty turns.
fn turns_end_with_their_connection(place: Place) {
    let site = Site::start(place);
    let (store, address) = (site.database(), site.address());
    ends_before_a_turn_runs_out(&store, Claim::SERVED_LENGTH_MAX, || {
        let process = Builder::new_current_thread().enable_all().build().unwrap();
        process.block_on(async {
            let addresses = address.trim_start_matches("pentad://").split(',');
            let client = Client::builder().deadline(PATIENCE).connect(addresses).await.unwrap();
            let requests = (0..40).map(|ticket| {
                let mut request = TurnRequest::default();
                request.ranges.push(KeyRange::only("hot".into()).into());
                (request.ticket, request.length_ms) = (Some(ticket), 7_000);
                Box::pin(client.call(call::Kind::Turn(request)))
            });
            futures_util::future::select_all(requests).await.0.unwrap();
        });
        drop(process);
        lock(&store, "hot", Duration::ZERO).unwrap();
    });
}

#[test]
fn f35_turns_end_with_their_connection() {
    turns_end_with_their_connection(Place::ServedDirectory);
    turns_end_with_their_connection(Place::ClientOfThree);
    #[cfg(feature = "object")]
    turns_end_with_their_connection(Place::ServedBucket);
}

/// A client repeated its request for a turn without an end.
#[test]
fn f35_the_wait_for_a_turn_ends_at_the_deadline() {
    let site = Site::start(Place::ServedDirectory);
    let options = Options::new().cluster(Client::builder().deadline(Duration::from_millis(100)));
    let hasty = until("the client connects", || options.open(site.address()).ok());
    let key = Claim::of_range("", &KeyRange::only("hot".into()));
    until("all waiters give up during one turn", || {
        let _held = lock(&site.database(), "hot", Claim::SERVED_LENGTH_MAX).unwrap();
        let waits = wait(futures_util::future::join_all((0..100).map(|_| hasty.keyspace().claim(&key))));
        let errors = Vec::from_iter(waits.into_iter().filter_map(Result::err));
        assert!(errors.iter().all(|it| it.kind() == ErrorKind::Unavailable && !it.is_outcome_unknown()));
        errors.len() == 100
    });
}

/// The transactions in a `buffer_unordered` kept their turns while their task waited for the same key.
#[test]
fn f35_a_transaction_that_nobody_polls_gives_up_its_turn() {
    for place in [Place::Directory, Place::ServedDirectory] {
        let site = Site::start(place);
        let (blocking, store) = (site.database(), site.database().to_async());
        ends_before_a_turn_runs_out(&blocking, Duration::ZERO, || {
            let (runs, has_turn, event) = (AtomicU32::new(0), Notify::new(), Notify::new());
            let buffered = pin!(store.transact(async |transaction| {
                transaction.get("hot").await?;
                transaction.put("hot", "buffered");
                if runs.fetch_add(1, Relaxed) == 0 {
                    return store.put("hot", "conflict").await.map(drop);
                }
                has_turn.notify_one();
                event.notified().await;
                Ok(())
            }));
            wait(select(buffered, pin!(has_turn.notified())));
            event.notify_one();
            blocking.put("hot", "rival").unwrap();
        });
    }
}

/// Reads of a directory never wait, so the task never let the awaited writer run.
#[test]
fn f35_a_task_that_polls_with_transact_lets_other_tasks_run() {
    let site = Site::start(Place::Directory);
    let (store, has_run) = (site.database().to_async(), AtomicBool::new(false));
    let polling = async {
        for _ in 0..1_000 {
            store.transact(async |transaction| transaction.pop_first("job:").await).await.unwrap();
        }
        assert!(has_run.load(Relaxed));
    };
    wait(futures_util::future::join(polling, async { has_run.store(true, Relaxed) }));
}

/// All transactions of a burst waited at the server, ahead of every other client.
#[test]
fn f35_a_burst_on_one_key_commits_and_lets_another_client_in() {
    const BURST: usize = 200;
    let site = Site::start(Place::Client);
    let other = Options::new().cluster(Client::builder().deadline(PATIENCE)).open(site.address()).unwrap();
    let store = site.database().to_async();
    let likes = || other.get("likes").unwrap().unwrap_or_default().len();
    let like = |_| {
        store.transact(async |transaction| {
            let likes = transaction.get("likes").await?.unwrap_or_default();
            transaction.put("likes", "|".repeat(likes.len() + 1));
            Ok(())
        })
    };
    until("the other client gets a turn amid the burst", || {
        other.delete("likes").unwrap();
        let passed = std::thread::scope(|scope| {
            scope.spawn(|| wait(try_join_all((0..BURST).map(like))).unwrap());
            until("the burst takes turns", || likes() > 5);
            let _turn = lock(&other, "likes", Duration::ZERO).unwrap();
            likes()
        });
        assert_eq!(likes(), BURST);
        passed < BURST / 2
    });
}

/// The waiting writes took all slots of the stream, so the holder of the turn could not read.
#[test]
fn f39_the_holder_of_a_turn_passes_the_writes_that_wait_for_it() {
    let site = Site::start(Place::ServedDirectory);
    let store = site.database().to_async();
    // The turn of a local program can outlast any delay of the test.
    let turn = lock(&site.beside().unwrap(), "hot", Duration::MAX).unwrap();
    let mut writes = FuturesUnordered::from_iter((0..6_000).map(|_| store.increment("hot", 1)));
    assert!(wait_for(writes.next(), Duration::from_secs(1)).is_none());
    assert_eq!(site.database().snapshot().unwrap().get("hot").unwrap(), None);
    drop(turn);
    assert_eq!(wait(writes.map(Result::unwrap).count()), 6_000);
}

/// Each transaction took a second view for the key type of its table.
#[test]
fn f39_five_thousand_transactions_use_a_table_at_once() {
    const LIKES: TableDefinition<u32, u32> = TableDefinition::new("likes");
    let site = Site::start(Place::ServedDirectory);
    site.beside().unwrap().table(LIKES).put(0, 1).unwrap();
    let store = site.database().to_async();
    let begin = async |row| {
        let mut transaction = store.transaction().await?;
        transaction.table(LIKES).get(row).await?;
        Result::Ok(transaction)
    };
    let transactions: Result<Vec<_>> = wait(try_join_all((0..5_000).map(begin)));
    assert_eq!(transactions.unwrap().len(), 5_000);
}
