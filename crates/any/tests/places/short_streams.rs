//! Commits of more short streams than fit into memory.
//!
//! F14: through a client or a node, such streams travelled like puts, and a commit took only 1 GiB of them.

use std::io::Write as _;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_any::keyspace::{Staged, wait};
use pentad_any::{Batch, Expiry, Store};
use pentad_testkit::until;
use pentad_testkit_nodes::spend_stream_budget;

use crate::site::{Place, Site};

const VALUE_BYTES: usize = 900_000;

/// Each value differs from the others in its length and its bytes.
fn value(number: usize) -> Vec<u8> {
    let mut value = vec![number.to_le_bytes()[0]; VALUE_BYTES + number];
    value[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
    value
}

/// Writes the first halves of all streams, and then their second halves.
fn streams(store: &Store, count: usize) -> Vec<Staged> {
    let mut writers = Vec::from_iter((0..count).map(|_| store.stream().unwrap()));
    for (number, writer) in writers.iter_mut().enumerate() {
        writer.write_all(&value(number)[..VALUE_BYTES / 2]).unwrap();
    }
    for (number, writer) in writers.iter_mut().enumerate() {
        writer.write_all(&value(number)[VALUE_BYTES / 2..]).unwrap();
    }
    writers.into_iter().map(|writer| writer.finish().unwrap()).collect()
}

fn check_values(store: &Store, count: usize) {
    assert_eq!(store.len().unwrap(), count as u64);
    for number in 0..count {
        assert!(store.get(number.to_string()).unwrap().unwrap() == value(number), "value {number}");
    }
}

/// The commit is refused once, so that its streams are sent twice.
fn check_streams_beyond_the_budget(place: Place) {
    const COUNT: usize = 90;
    eprintln!("{place:?}");
    let mut site = Site::without_elections(place);
    let files = site.database().open_namespace("files").unwrap();
    let mut batch = Batch::new();
    for (number, stream) in streams(&files, COUNT).into_iter().enumerate() {
        batch.put_content(number.to_string(), stream, Duration::from_secs(3_600));
    }
    let mut refused = batch.clone();
    refused.when("missing", pentad_any::Expect::Present);
    assert!(!files.commit(refused).unwrap().applied);
    assert!(files.is_empty().unwrap());
    files.commit(batch).unwrap();
    drop(files);

    site.restart();
    let files = site.database().open_namespace("files").unwrap();
    check_values(&files, COUNT);
    for number in 0..COUNT {
        assert!(
            files.entry_info(number.to_string()).unwrap().unwrap().deadline.is_some(),
            "deadline {number}"
        );
    }
}

#[test]
fn f14_streams_beyond_the_budget_are_committed_whole_or_not_at_all() {
    for place in [Place::ServedDirectory, Place::Client, Place::NodeOfThree] {
        check_streams_beyond_the_budget(place);
    }
    #[cfg(feature = "object")]
    check_streams_beyond_the_budget(Place::ServedBucket);
}

#[test]
fn f14_a_commit_through_a_server_or_a_node_takes_more_than_a_gibibyte_of_short_streams() {
    const COUNT: usize = 1_200;
    for place in [Place::ServedDirectory, Place::Node] {
        eprintln!("{place:?}");
        let site = Site::without_elections(place);
        let store = site.database();
        let mut batch = Batch::new();
        for (number, stream) in streams(&store, COUNT).into_iter().enumerate() {
            batch.put_content(number.to_string(), stream, Expiry::Never);
        }
        // On a busy machine the commit may outlast its call. It still has to take place.
        if let Err(error) = store.commit(batch) {
            assert!(error.is_outcome_unknown(), "{error}");
            until("the commit is applied", || store.len().is_ok_and(|keys| keys > 0));
        }
        check_values(&store, COUNT);
    }
}

/// Streams of 16 KiB that are spooled, because `_in_memory` has spent the client's budget.
fn with_spooled_streams(store: &Store, count: usize, check: impl FnOnce(Vec<Staged>)) {
    let stream = |length| {
        let mut writer = store.stream().unwrap();
        writer.write_all(&vec![7; length]).unwrap();
        writer.finish().unwrap()
    };
    let _in_memory = spend_stream_budget(&**store.keyspace());
    check((0..count).map(|_| stream(16 << 10)).collect());
}

/// Each commit with a spooled stream took one of the server's 256 uploads, so many of them were refused.
#[test]
fn f35_hundreds_of_commits_with_spooled_streams_run_side_by_side() {
    const COUNT: usize = 600;
    let site = Site::without_elections(Place::ServedDirectory);
    let store = site.database();
    with_spooled_streams(&store, COUNT, |streams| {
        let store = store.to_async();
        let commits = streams.into_iter().enumerate().map(|(number, stream)| {
            let mut batch = Batch::new();
            batch.put_content(number.to_string(), stream, Expiry::Never);
            store.commit(batch)
        });
        wait(futures_util::future::try_join_all(commits)).unwrap();
    });
    assert_eq!(store.len().unwrap(), COUNT as u64);
}

/// A cancelled commit left its pack on the server for five minutes, where it kept other uploads out.
#[test]
fn f25_a_cancelled_commit_discards_its_pack() {
    let site = Site::without_elections(Place::Client);
    let store = site.database();
    let uploads = || site.engine().unwrap().system_entries("raft/uploads/").unwrap().len();
    with_spooled_streams(&store, 1_000, |streams| {
        let mut batch = Batch::new();
        for (number, stream) in streams.into_iter().enumerate() {
            batch.put_content(number.to_string(), stream, Expiry::Never);
        }
        let store = store.to_async();
        let mut commit = Box::pin(store.commit(batch));
        until("the pack begins", || {
            assert!(commit.as_mut().now_or_never().is_none());
            uploads() == 1
        });
    });
    until("the pack is discarded", || uploads() == 0);
    assert!(store.is_empty().unwrap());
}
