//! An active holder keeps its lock, in every place.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pentad_any::keyspace::turns::Claim;
use pentad_any::keyspace::{wait, wait_for};
use pentad_any::{Batch, Client, ErrorKind, Options, Store};
use pentad_engine::SizeBound;
use pentad_local_backend::Directory;
use pentad_testkit::{PATIENCE, until};

use crate::site::{Place, Site};

const WRITERS: usize = 6_000;
const ROWS: u32 = 10;

/// `PENTAD_MIGRATION_SECONDS=60` makes each migration last a minute.
fn migration_time() -> Duration {
    Duration::from_secs(std::env::var("PENTAD_MIGRATION_SECONDS").map_or(1, |text| text.parse().unwrap()))
}

fn patient_options() -> Options {
    Options::new().cluster(Client::builder().deadline(2 * (PATIENCE + migration_time())).attempt(PATIENCE))
}

fn patient_client(site: &Site) -> Store {
    Store::open_with(site.address(), &patient_options()).unwrap()
}

fn shared(path: &Path) -> Store {
    Store::open_with(path, &Options::new().shared(true)).unwrap()
}

/// `holder` migrates rows, one of which expires meanwhile. The handle of the waiting writers still reads, and writes to
/// another namespace.
fn migrate(holder: &Store, rival: &Store, writers: usize, time: Duration) {
    let other = rival.open_namespace("other").unwrap();
    let mut batch = Batch::new();
    for row in 0..ROWS {
        batch.put(format!("row{row}"), "old");
    }
    batch.put("count", "0").put_expiring("row that expires", "old", time / 2);
    holder.commit(batch).unwrap();
    thread::scope(|scope| {
        let mut transaction = holder.begin_write().unwrap();
        let (started, has_started) = std::sync::mpsc::channel();
        let writing = scope.spawn(move || {
            let rival = rival.to_async();
            let mut writes = FuturesUnordered::from_iter((0..writers).map(|_| rival.increment("count", 1)));
            assert!(wait_for(writes.next(), Duration::from_millis(100)).is_none());
            started.send(()).unwrap();
            wait(writes.map(Result::unwrap).collect::<Vec<_>>())
        });
        let bystander = scope.spawn(move || {
            has_started.recv().unwrap();
            for _ in 0..ROWS {
                thread::sleep(time / ROWS);
                assert_eq!(rival.get("count").unwrap().unwrap(), "0");
                other.increment("free", 1).unwrap();
            }
        });
        let keys = Vec::from_iter(transaction.prefix("row").map(|row| row.unwrap().0));
        while !bystander.is_finished() {
            transaction.get("count").unwrap();
            thread::sleep(Duration::from_millis(50));
        }
        for key in keys {
            transaction.put(key, "new");
        }
        transaction.put("count", "1000000");
        transaction.commit().unwrap();
        let mut sums = writing.join().unwrap();
        sums.sort_unstable();
        assert!(sums.into_iter().eq((1_000_001..).take(writers)));
    });
}

#[test]
fn f39_a_migration_commits_beside_waiting_writers_in_a_directory() {
    let site = Site::start(Place::Directory);
    migrate(&site.database(), &site.database(), WRITERS, migration_time());
}

/// The 129th waiting write of a member passed the lock.
#[test]
#[cfg(unix)]
fn f39_a_migration_commits_beside_waiting_writers_in_a_shared_directory() {
    let directory = tempfile::tempdir().unwrap();
    let [_leader, member] = [(); 2].map(|()| shared(directory.path()));
    migrate(&member, &member, WRITERS, migration_time());
}

/// The waiters used up the slots of the holder's stream.
#[test]
fn f39_a_migration_commits_beside_waiting_writers_on_a_server() {
    let site = Site::start(Place::ServedDirectory);
    let client = patient_client(&site);
    migrate(&client, &client, WRITERS, migration_time());
}

/// The waiters kept their slots of admission.
#[test]
fn f39_a_migration_of_a_local_program_commits_beside_waiting_clients() {
    let site = Site::start(Place::ServedDirectory);
    migrate(&site.beside().unwrap(), &patient_client(&site), 1_000, migration_time());
}

#[test]
#[cfg(unix)]
fn f39_a_migration_commits_beside_a_server_that_does_not_lead_its_directory() {
    let directory = tempfile::tempdir().unwrap();
    let [leader, member] = [(); 2].map(|()| shared(directory.path()));
    let address = pentad_testkit::free_address();
    let server = pentad_server::Server::builder()
        .listen(&address)
        .threads(1)
        .start(Arc::clone(member.keyspace()))
        .unwrap();
    let client = Store::open_with(format!("pentad://{address}"), &patient_options()).unwrap();
    migrate(&leader, &client, 300, migration_time() / 2);
    migrate(&client, &leader, 300, migration_time() / 2);
    wait(server.shutdown());
}

#[test]
fn f39_a_migration_commits_beside_waiting_writers_on_three_nodes() {
    let site = Site::without_elections(Place::ClientOfThree);
    let client = patient_client(&site);
    migrate(&client, &client, WRITERS, migration_time());
}

#[test]
#[cfg(feature = "object")]
fn f39_a_migration_commits_beside_waiting_writers_in_a_bucket() {
    let site = Site::start(Place::Bucket);
    migrate(&site.database(), &site.database(), 300, migration_time());
    let site = Site::start(Place::ServedBucket);
    let client = patient_client(&site);
    migrate(&client, &client, 300, migration_time());
}

/// A holder lost its lock after seven seconds of work, and learned of it only from its commit.
#[test]
fn f39_rows_renew_a_lock_and_the_next_call_reports_its_loss() {
    let site = Site::start(Place::ServedDirectory);
    let store = site.database();
    let rival = patient_client(&site);
    let mut undisturbed = store.open_namespace("quiet").unwrap().begin_write().unwrap();
    let mut idle = store.open_namespace("idle").unwrap().begin_write().unwrap();
    let mut idle_rows = idle.put("a", "").iter();
    thread::scope(|scope| {
        let mut busy = store.begin_write().unwrap();
        for row in 0..10_000 {
            busy.put(row.to_string(), "");
        }
        let mut rows = busy.iter();
        let waiting = scope.spawn(|| rival.put("k", "").unwrap());
        let passing = scope.spawn(|| rival.open_namespace("idle").unwrap().put("k", "").unwrap());
        let began = Instant::now();
        while !passing.is_finished() || began.elapsed() < Claim::SERVED_LENGTH_MAX + Duration::from_secs(1) {
            rows.next().unwrap().unwrap();
            thread::sleep(Duration::from_millis(50));
        }
        assert!(!waiting.is_finished());
        busy.commit().unwrap();
        assert!(rows.all(|row| row.is_ok()), "a range outlives its commit");
    });
    for error in [idle_rows.next().unwrap().err(), idle.get("k").err(), idle.commit().err()] {
        assert_eq!(error.unwrap().kind(), ErrorKind::Conflict);
    }
    undisturbed.put("k", "");
    undisturbed.commit().unwrap();
}

/// The server does not see the waiting writes of its program, so the store must end the lock.
#[test]
fn f39_an_idle_client_loses_its_lock_to_the_program_that_serves_the_store() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let address = pentad_testkit::free_address();
    let builder = pentad_server::Server::builder().listen(&address).threads(1);
    let server = builder.start(Arc::clone(store.keyspace())).unwrap();
    let options = Options::new().cluster(Client::builder().deadline(PATIENCE));
    let client = Store::open_with(format!("pentad://{address}"), &options).unwrap();
    let mut idle = client.begin_write().unwrap();
    idle.put("k", "client");
    let program = store.to_async();
    wait_for(Box::pin(program.put("k", "program")), PATIENCE).expect("the lock ends").unwrap();
    assert_eq!(idle.commit().unwrap_err().kind(), ErrorKind::Conflict);
    wait(server.shutdown());
}

#[test]
fn f39_a_read_reports_that_the_lock_has_ended_with_its_leader() {
    let mut site = Site::start(Place::ClientOfThree);
    let mut transaction = site.database().begin_write().unwrap();
    transaction.put("k", "");
    site.lose_leader();
    assert_eq!(until("a read fails", || transaction.get("k").err()).kind(), ErrorKind::Conflict);
}

/// The lock ended with the process that had the queue, and two workers drew the same ticket.
#[test]
#[cfg(unix)]
fn f39_a_lock_outlives_the_leaders_of_a_shared_directory() {
    for commits_at_once in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let [leader, bystander, rival, holder] = [(); 4].map(|()| shared(directory.path()));
        let other = bystander.open_namespace("other").unwrap();
        thread::scope(|scope| {
            let mut transaction = holder.begin_write().unwrap();
            assert_eq!(transaction.get("ticket").unwrap(), None);
            let next = scope.spawn(|| rival.increment("ticket", 1).unwrap());
            let closing = leader.to_async();
            let mut late = Box::pin(closing.put("ticket", "100"));
            assert!(wait_for(late.as_mut(), Duration::ZERO).is_none());
            let late = thread::scope(|scope| {
                scope.spawn(|| leader.close().unwrap());
                wait(late)
            });
            assert_eq!(late.unwrap_err().kind(), ErrorKind::Closed);
            if !commits_at_once {
                other.put("k", "").unwrap();
                bystander.close().unwrap();
            }
            transaction.put("ticket", "1");
            transaction.commit().unwrap();
            assert_eq!(next.join().unwrap(), 2);
        });
    }
}

#[test]
fn f39_an_eviction_is_no_conflict() {
    for (is_shared, sets_expiry) in [(false, false), (false, true), (cfg!(unix), false)] {
        let directory = tempfile::tempdir().unwrap();
        let options =
            pentad_engine::Options::new().shared(is_shared).size_bound(SizeBound::evicting(1 << 20));
        let store = Store::new(Arc::new(Directory::new(options.open(directory.path()).unwrap())));
        let cache = store.open_namespace("cache").unwrap();
        store.put("oldest", "1").unwrap();
        let mut transaction = store.begin_write().unwrap();
        assert!(transaction.get("oldest").unwrap().is_some());
        for page in 0..20 {
            cache.put(page.to_string(), vec![0; 100_000]).unwrap();
        }
        assert!(!store.contains_key("oldest").unwrap());
        if sets_expiry {
            transaction.set_expiry("oldest", PATIENCE);
        }
        transaction.put("copy", "1");
        transaction.commit().unwrap();
    }
}

/// `commit_all` waited on the connection that the commit of the holder needed.
#[test]
#[cfg(unix)]
fn f39_commit_all_of_a_member_does_not_block_the_holder() {
    let directory = tempfile::tempdir().unwrap();
    let [_leader, member] = [(); 2].map(|()| shared(directory.path()));
    let engine = member.to_async().as_engine().unwrap().clone();
    let mut transaction = member.begin_write().unwrap();
    let writing = thread::spawn(move || {
        let mut batches = vec![pentad_engine::Batch::new(); 2_000];
        for (number, batch) in batches.iter_mut().enumerate() {
            batch.put("key", number.to_string());
        }
        // As inside `transact`, where the call does not wait before it sends.
        pentad_any::keyspace::turns::holding(Some(1), || engine.commit_all(batches)).unwrap()
    });
    thread::sleep(Duration::from_secs(1));
    transaction.put("key", "of the holder");
    assert_eq!(transaction.commit().unwrap().sequence, Some(1));
    let sequences = writing.join().unwrap().into_iter().map(|outcome| outcome.unwrap().sequence.unwrap().0);
    assert!(sequences.eq(2..2_002));
}

/// Copies one direction of a connection, and stalls while `pause` is locked.
fn forward(mut from: &TcpStream, mut to: &TcpStream, pause: &Mutex<()>) {
    let mut buffer = [0; 4_096];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        drop(pause.lock().unwrap());
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    // The other side may have closed already.
    drop(to.shutdown(Shutdown::Both));
}

/// Starts a proxy for one connection to `server`, and returns its address.
fn proxy(server: String, pause: Arc<Mutex<()>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let client = listener.accept().unwrap().0;
        let server = TcpStream::connect(server).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| forward(&client, &server, &pause));
            forward(&server, &client, &pause);
        });
    });
    address
}

/// The client dropped its connection after four silent seconds, whatever its settings.
#[test]
fn f39_a_patient_client_keeps_its_lock_while_its_server_stalls() {
    let site = Site::start(Place::Directory);
    let pause = Arc::default();
    let listen = pentad_testkit::free_address();
    let address = proxy(listen.clone(), Arc::clone(&pause));
    let builder = pentad_server::Server::builder().listen(&listen).advertise(&address);
    let server = builder.start(Arc::clone(site.database().keyspace())).unwrap();
    let client = Store::open_with(format!("pentad://{address}"), &patient_options()).unwrap();
    let mut transaction = client.begin_write().unwrap();
    transaction.put("key", "value");

    let paused = pause.lock().unwrap();
    thread::sleep(Duration::from_secs(5));
    drop(paused);

    transaction.commit().unwrap();
    assert_eq!(site.database().get("key").unwrap().unwrap(), "value");
    drop(client);
    wait(server.shutdown());
}

/// Runs short exclusive transactions under `buffer_unordered`, and writes to the store after each result.
fn run_buffered_transactions(place: Place) {
    const JOBS: usize = 12;
    let site = Site::without_elections(place);
    let store = site.database().to_async();
    let job = async |_| {
        let mut transaction = store.begin_write().await?;
        transaction.increment("done", 1).await?;
        transaction.commit().await
    };
    let all_jobs = async {
        let mut results = futures_util::stream::iter(0..JOBS).map(job).buffer_unordered(4);
        while let Some(result) = results.next().await {
            result.unwrap();
            store.put("progress", "").await.unwrap();
        }
    };
    wait_for(all_jobs, PATIENCE).unwrap_or_else(|| panic!("the jobs hang in {place:?}"));
    assert_eq!(site.database().get("done").unwrap().unwrap(), JOBS.to_string());
}

/// A server granted the lock to a future that nobody polled. That stopped the put of the same task for 7 s, and
/// then the transaction failed because it had lost its lock.
#[test]
fn f39_a_lock_does_not_stay_with_a_request_that_nobody_polls() {
    for place in [Place::Directory, Place::ServedDirectory, Place::NodeOfThree, Place::ClientOfThree] {
        run_buffered_transactions(place);
    }
}

#[test]
#[cfg(feature = "object")]
fn f39_a_lock_of_a_bucket_does_not_stay_with_a_request_that_nobody_polls() {
    run_buffered_transactions(Place::Bucket);
    run_buffered_transactions(Place::ServedBucket);
}

/// The store had applied the commit, but its future was not polled again. The next write of the task took the
/// lock for its own, and waited for ten minutes.
#[test]
fn f39_a_write_does_not_wait_for_a_commit_that_nobody_polls() {
    let site = Site::start(Place::Directory);
    let store = site.database().to_async();
    until("a commit needs a second poll", || {
        let mut transaction = wait(store.begin_write()).unwrap();
        transaction.put("k", "committed");
        let mut commit = Box::pin(transaction.commit());
        let is_unfinished = commit.as_mut().now_or_never().is_none();
        wait_for(store.put("k", "later"), PATIENCE).expect("the write passes").unwrap();
        is_unfinished
    });
}

/// A read that had its answer but got no poll counted as activity. So its lock stopped all writers, and the writes
/// of its own task, for ten minutes.
#[test]
fn f39_a_transaction_that_nobody_polls_is_idle() {
    thread::scope(|scope| {
        for place in [Place::ServedDirectory, Place::Client] {
            scope.spawn(move || check_unpolled_read(place));
        }
    });
}

fn check_unpolled_read(place: Place) {
    let site = Site::without_elections(place);
    let rival = Store::open_with(site.address(), &patient_options()).unwrap();
    let mut transaction = wait(site.database().to_async().begin_write()).unwrap();
    transaction.put("k", "lost");
    let mut number = 0;
    let read = loop {
        number += 1;
        let mut read = Box::pin(transaction.get(number.to_string()));
        if read.as_mut().now_or_never().is_none() {
            break read;
        }
    };
    thread::scope(|scope| scope.spawn(|| rival.put("k", "rival").unwrap()).join().unwrap());
    drop(read);
    assert_eq!(wait(transaction.commit()).unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(rival.get("k").unwrap().unwrap(), "rival");
}
