//! Tests of reads from a real store: by key and by age, the limit on the length of an answer, and the threads
//! for long reads.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use pentad_keyspace::{At, KeyRange, Keyspace, Scan, wait};
use pentad_local_backend::{Directory, Store};
use pentad_protocol::wire::{
    DescribeRequest, GetMultiRequest, GetMultiResponse, GetRequest, NewestFirstRequest, NewestFirstResponse,
    reply::Kind as Reply, within_request::Kind as Read,
};
use prost::Message as _;

use super::{ANSWER_BYTES_MAX, ReadThreads, answer};
use crate::error::{Failure, FailureKind, Result, failure_of};
use crate::standalone::owner_of;

/// Answers one read, for a client that may read all keys.
fn read(store: &Store, read: Read) -> Result<Reply> {
    let keyspace: Arc<dyn Keyspace> = Arc::new(Directory::new(store.clone()));
    wait(answer(&ReadThreads::default(), &keyspace, read, None)).map_err(failure_of)
}

fn get_multi(store: &Store, request: &GetMultiRequest) -> Result<GetMultiResponse> {
    let Reply::GetMulti(response) = read(store, Read::GetMulti(request.clone()))? else {
        panic!("another kind")
    };
    Ok(response)
}

#[test]
fn answers_name_the_commit_that_they_are_of() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path().join("store")).unwrap();
    store.put("a", "1").unwrap();
    store.put("a", "22").unwrap();

    // A get names the newest commit, 2, or the commit that it has asked for.
    let key = || Bytes::from_static(b"a");
    let get = |at_sequence| GetRequest { key: key(), at_sequence, ..GetRequest::default() };
    let Ok(Reply::Get(got)) = read(&store, Read::Get(get(None))) else { panic!("no value") };
    assert_eq!((got.value.as_deref(), got.applied_sequence), (Some(&b"22"[..]), 2));
    let Ok(Reply::Get(got)) = read(&store, Read::Get(get(Some(1)))) else { panic!("no value") };
    assert_eq!((got.value.as_deref(), got.applied_sequence), (Some(&b"1"[..]), 1));

    // A get of many keys keeps their order and their duplicates.
    let keys = vec![key(), Bytes::from_static(b"none"), key()];
    let got = get_multi(&store, &GetMultiRequest { keys, ..GetMultiRequest::default() }).unwrap();
    let values: Vec<_> = got.values.iter().map(|value| value.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"22"[..]), None, Some(b"22")]);

    // Commit 1 has created the key, and commit 2 has written its second version, of two bytes.
    let Ok(Reply::Describe(got)) =
        read(&store, Read::Describe(DescribeRequest { key: key(), ..DescribeRequest::default() }))
    else {
        panic!("no entry")
    };
    assert_eq!((got.found, got.value_bytes, got.modified_sequence), (true, 2, 2));
    assert_eq!((got.created_sequence, got.versions), (Some(1), Some(2)));
}

/// The length of an answer includes the framing of each value. With many short values the framing adds up,
/// and a response that exceeded a message would end its stream.
#[test]
fn f24_short_values_that_no_message_holds_are_refused_too() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path().join("store")).unwrap();
    store.put("a", "1".repeat(50)).unwrap();
    // Each value of 50 bytes has 4 bytes of tags and lengths around it.
    let framed_bytes = 54;
    let get = |count| {
        let request = GetMultiRequest { keys: vec![Bytes::from_static(b"a"); count], ..Default::default() };
        get_multi(&store, &request)
    };

    // The 16 bytes allow for the sequence in the response.
    let longest = get(ANSWER_BYTES_MAX / framed_bytes).unwrap();
    assert!(longest.encoded_len() <= ANSWER_BYTES_MAX + 16);
    let failure = get(ANSWER_BYTES_MAX / framed_bytes + 1).unwrap_err();
    assert_eq!(failure.kind(), FailureKind::InvalidInput);
}

#[test]
fn f24_values_that_no_message_holds_are_refused_with_limit_and_size() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path().join("store")).unwrap();
    store.put("a", vec![0; 20 << 20]).unwrap();
    let keys = vec![Bytes::from_static(b"a"); 4];
    let failure = get_multi(&store, &GetMultiRequest { keys, ..GetMultiRequest::default() }).unwrap_err();
    assert_eq!(failure.kind(), FailureKind::InvalidInput);
    // Four values of 20 MiB with 10 bytes of framing each, against a limit of 64 MiB less 256 KiB.
    assert!(failure.message.contains("83886120") && failure.message.contains("66846720"), "{failure}");
}

#[tokio::test]
async fn entries_come_by_age_in_messages_that_end_in_time() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path().join("store")).unwrap();
    // A message has at most 1 MiB of rows, so the values of "a" and "c" do not fit into the same message.
    for (key, length) in [("a", 600_000), ("c", 600_000), ("b", 10)] {
        store.put(key, vec![b'v'; length]).unwrap();
    }
    // Returns the concatenated keys of each message.
    let keys_by_message = async |request: NewestFirstRequest| {
        let messages: Vec<_> = owner_of(&store).newest_first(request).await.unwrap().collect().await;
        let keys = |message: Result<NewestFirstResponse, Failure>| {
            let message = message.unwrap();
            assert_eq!(message.applied_sequence, 3);
            let keys: Vec<_> = message.rows.into_iter().map(|row| row.key.unwrap()).collect();
            keys.concat()
        };
        messages.into_iter().map(keys).collect::<Vec<_>>()
    };

    assert_eq!(keys_by_message(NewestFirstRequest::default()).await, [&b"bc"[..], b"a"]);
    let keys_only = NewestFirstRequest { keys_only: true, ..Default::default() };
    assert_eq!(keys_by_message(keys_only).await, [b"bca"]);
    assert_eq!(keys_by_message(NewestFirstRequest { limit: 1, ..Default::default() }).await, [b"b"]);

    let missing_namespace = NewestFirstRequest { namespace: "none".to_owned(), ..Default::default() };
    assert_eq!(
        owner_of(&store).newest_first(missing_namespace).await.err().unwrap().kind(),
        FailureKind::KeyNotFound
    );
}

/// A long count or scan must not keep a thread that answers calls.
#[tokio::test]
async fn f35_long_reads_leave_the_thread_of_their_caller() {
    let store = pentad_engine::Options::new().open_in_memory().unwrap();
    let mut batch = pentad_engine::Batch::new();
    for number in 0..6_000 {
        batch.put(format!("{number:04}"), "");
    }
    store.commit(batch).unwrap();
    let view = owner_of(&store).keyspace().view(At::NOW).await.unwrap();

    // A count of more than 4,096 keys runs on another thread. `steps::take` returns and resets the number of
    // keys that this thread has visited.
    pentad_engine::env::sim::steps::take();
    assert_eq!(view.count(KeyRange::new("0001"..)).await.unwrap(), 5_999);
    assert_eq!(pentad_engine::env::sim::steps::take(), 0);

    // A short count stays on this thread, and is ready at once.
    assert_eq!(view.count(KeyRange::prefix("000")).now_or_never().unwrap().unwrap(), 10);

    // A long scan stays in its task too, but yields before its end.
    let mut rows = view.scan(Scan::keys(KeyRange::ALL)).count();
    assert_eq!((&mut rows).now_or_never(), None);
    assert_eq!(rows.await, 6_000);
}
