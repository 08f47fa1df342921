//! A reader polls an unchanged store without listings, and still misses no commit.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use pentad_object_backend::ObjectBackend;

use crate::service::{Service, options, put};

/// Waits for at least `count` further requests, and returns them.
fn next_requests(service: &Service, count: usize) -> Vec<String> {
    let deadline = Instant::now() + Duration::from_secs(120);
    let mut requests = Vec::new();
    service.requests();
    while requests.len() < count {
        assert!(Instant::now() < deadline, "the reader does not poll");
        thread::sleep(Duration::from_millis(10));
        requests.extend(service.requests());
    }
    requests
}

/// A reader of a store with one commit. It has a connection of its own, and has finished its first refreshes.
fn idle_reader(service: &Arc<Service>) -> (Arc<Service>, ObjectBackend) {
    put(&service.writer().unwrap(), "first", 1).unwrap();
    let connection = service.connect();
    let reader = options().open_reader_on(connection.clone(), "s").unwrap();
    next_requests(&connection, 100);
    (connection, reader)
}

/// Each poll listed the log, which cost a standby $15 a month.
#[test]
fn an_idle_reader_polls_without_listings() {
    let service = Service::new();
    let (connection, reader) = idle_reader(&service);
    let writer = service.writer().unwrap();
    next_requests(&connection, 100);
    let requests = next_requests(&connection, 200);
    let expensive = requests.iter().filter(|request| !request.starts_with("get")).count();
    // A refresh is due once a minute.
    assert!(expensive <= 3, "{requests:?}");

    put(&writer, "second", 1).unwrap();
    next_requests(&connection, 100);
    assert_eq!(reader.keyspace().sequence_seen(), 2);
}

#[test]
fn an_idle_reader_finds_a_commit_that_has_left_the_log() {
    let service = Service::new();
    let (connection, reader) = idle_reader(&service);
    let writer = service.writer().unwrap();
    next_requests(&connection, 100);

    connection.pauses_gets.store(true, SeqCst);
    put(&writer, "second", 1).unwrap();
    let object = service.paths("s/wal").pop().unwrap();
    writer.store().compact().unwrap();
    assert!(!service.paths("s/wal").contains(&object));
    connection.pauses_gets.store(false, SeqCst);

    next_requests(&connection, 100);
    assert_eq!(reader.keyspace().sequence_seen(), 2);
}
