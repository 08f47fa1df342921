//! Tests of replies that come close to the limit of a message, 64 MiB, or exceed it.

use bytes::Bytes;
use pentad_client::wire::keys_client::KeysClient;
use pentad_client::wire::{Call, Calls, GetMultiRequest, GetRequest, Reply, call, reply};
use pentad_client::{ClientApi, FailureKind, MESSAGE_BYTES_MAX, Transport as _};
use pentad_keyspace::Batch;

use super::local::Behavior;
use super::server::Server;

/// The length of every value in these tests.
const VALUE_BYTES: usize = 95_000;

async fn started() -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    (directory, server)
}

/// Regression: replies were collected up to 1 MiB, and then one more was added. If that one was long, the
/// message exceeded its limit and ended the stream with all its calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_a_long_answer_goes_alone() {
    let (_directory, server) = started().await;
    server.client().await.put("k", vec![7; VALUE_BYTES]).await.unwrap();

    // The replies to 11 gets stay just below 1 MiB. A reply with 696 values fits into a message alone, but
    // not together with them.
    let key = Bytes::from_static(b"k");
    let get = |number| {
        let get = GetRequest { key: key.clone(), ..GetRequest::default() };
        Call { number, timeout_ms: 0, kind: Some(call::Kind::Get(get)) }
    };
    let get_multi = GetMultiRequest { keys: vec![key.clone(); 696], ..GetMultiRequest::default() };
    let long_call = Call { number: 11, timeout_ms: 0, kind: Some(call::Kind::GetMulti(get_multi)) };
    let calls = (0..11).map(get).chain([long_call]).collect();
    let messages = futures_util::stream::iter([Calls { calls, ..Calls::default() }]);

    let keys = KeysClient::connect(format!("http://{}", server.address)).await.unwrap();
    let mut keys = keys.max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut replies = keys.exchange(messages).await.unwrap().into_inner();
    let mut answered: Vec<Reply> = Vec::new();
    while let Some(message) = replies.message().await.expect("the stream goes on") {
        answered.extend(message.replies);
    }
    assert_eq!(answered.len(), 12);
    let is_answered =
        |reply: &Reply| matches!(reply.kind, Some(reply::Kind::Get(_) | reply::Kind::GetMulti(_)));
    assert!(answered.iter().all(is_answered));
}

/// Regression: a client that requested more values than fit into a message lost its connection and all other
/// calls on it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_an_answer_that_is_too_long_fails_its_call_and_no_other() {
    let (_directory, server) = started().await;
    let client = server.client().await;

    // 800 values have 76 MB, which is more than a message takes. So they need two writes.
    let mut first_batch = Batch::new();
    for number in 0..600_u32 {
        first_batch.put(number.to_be_bytes(), vec![7; VALUE_BYTES]);
    }
    let mut second_batch = Batch::new();
    for number in 600..800_u32 {
        second_batch.put(number.to_be_bytes(), vec![7; VALUE_BYTES]);
    }
    client.keyspace().commit(first_batch).await.unwrap();
    client.keyspace().commit(second_batch).await.unwrap();

    // These short reads share the connection with the calls that fail.
    let short_reads = {
        let client = client.clone();
        tokio::spawn(async move {
            for _ in 0..200 {
                client.get(1_u32.to_be_bytes()).await.unwrap();
            }
        })
    };

    // A read of all values fails.
    let keys: Vec<Bytes> = (0..800_u32).map(|number| Bytes::copy_from_slice(&number.to_be_bytes())).collect();
    let read = GetMultiRequest { keys, ..GetMultiRequest::default() };
    let failure = client.call(call::Kind::GetMulti(read)).await.unwrap_err();
    assert_eq!(failure.kind(), FailureKind::InvalidInput, "{failure}");

    // A delete that returns all previous values fails too. The store of these tests does not check the length
    // of the reply in advance, so it applies the delete. The failure must therefore have an unknown outcome.
    let mut delete = Batch::new();
    delete.with_previous();
    for number in 0..800_u32 {
        delete.delete(number.to_be_bytes());
    }
    let client = client.with_deadline(std::time::Duration::from_millis(500));
    let error = client.keyspace().commit(delete).await.unwrap_err();
    assert!(error.is_outcome_unknown(), "{error}");
    short_reads.await.expect("the other calls were answered");
}
