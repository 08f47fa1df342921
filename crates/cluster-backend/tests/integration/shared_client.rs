//! One client for a whole service: unread streams, and the number of calls that a read takes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use pentad_client::wire::keys_client::KeysClient;
use pentad_client::wire::{WatchRequest, WatchWithinRequest};
use pentad_client::{Client, ClientApi as _, Failure, Watch, WatchEvent, WatchFilter, WatchFrom};
use pentad_cluster_backend::{Node, NodeBuilder};
use pentad_keyspace::{At, Batch, Consistency, ErrorKind, Expiry, KeyRange, Lookup, Scan, Transaction};
use pentad_testkit::{PATIENCE, eventually};
use tokio::time::timeout;

use crate::http::{fetch, metric};
use crate::keyspace::put;

/// A node, and a client that repeats no slow call.
async fn start(options: fn(NodeBuilder) -> NodeBuilder) -> (tempfile::TempDir, Node, Client) {
    let dir = tempfile::tempdir().unwrap();
    let builder = Node::builder(dir.path().join("node")).listen("127.0.0.1:0").http("127.0.0.1:0");
    let node = options(builder.threads(1)).start().unwrap();
    let builder = Client::builder().deadline(PATIENCE).attempt(PATIENCE);
    let connect = async || builder.clone().connect([node.address().unwrap().to_string()]).await;
    let client = eventually("the node answers", connect).await;
    (dir, node, client)
}

async fn watch(client: &Client, prefix: &str) -> Result<Watch, Failure> {
    let mut watch = client.watch(WatchFilter::prefix(prefix), WatchFrom::now());
    watch.try_next().await.map(|_| watch)
}

async fn next_value(watch: &mut Watch) -> Bytes {
    let Some(WatchEvent::Commit(commit)) = watch.try_next().await.unwrap() else { panic!("no commit") };
    commit.changes[0].value.clone().unwrap()
}

/// Checks that `work` takes `expected` calls. A stall can break a connection and repeat a call, so one run suffices.
async fn assert_calls(node: &Node, expected: u32, work: impl AsyncFn()) {
    let calls = async || {
        let metrics = fetch(node, "/metrics").await;
        let count =
            |kind| metric(&metrics, &format!("pentad_call_duration_seconds_count{{call=\"{kind}\"}}"));
        ["view", "get", "get_multi", "describe", "range", "write"].into_iter().filter_map(count).sum::<f64>()
    };
    let mut counts = Vec::new();
    while counts.last() != Some(&expected.into()) {
        assert!(counts.len() < 5, "{counts:?} calls instead of {expected}");
        let before = calls().await;
        work().await;
        counts.push(calls().await - before);
    }
}

/// Regression: four unread watches filled the window of the connection, and every other call timed out.
#[tokio::test]
async fn unread_streams_delay_no_call_and_no_other_watch() {
    let (_dir, node, client) = start(|node| node).await;
    let mut watches = try_join_all((0..8).map(|_| watch(&client, "long"))).await.unwrap();
    let value = Vec::from_iter(0..251).repeat(20_000);
    put(&*node.keyspace(), "long", &value);
    let view = client.keyspace().view(At::NOW).await.unwrap();
    let _readers = try_join_all((0..20).map(|_| view.pieces(Lookup::Key(b"long")))).await.unwrap();
    // This call stays in the middle of opening the stream of calls.
    let mut suspended = Box::pin(client.get("long"));
    assert!((&mut suspended).now_or_never().is_none());

    assert!(next_value(&mut watches[0]).await == value);
    assert!(view.get(Lookup::Key(b"long")).await.unwrap().unwrap() == value);
    client.put("long", "next").await.unwrap();
    assert_eq!(next_value(&mut watches[0]).await, "next");
    assert!(next_value(&mut watches[1]).await == value);
}

/// Regression: the node encoded a change of up to 64 MiB for each watch, also for an unread one.
#[tokio::test]
async fn a_watch_gets_a_long_change_in_short_messages() {
    let (_dir, node, _) = start(|node| node).await;
    let from = Some(put(&*node.keyspace(), "long", vec![0; 3 << 20]));
    let watch = Some(WatchRequest { from, until_now: true, ..Default::default() });
    let request = WatchWithinRequest { watch, in_pieces: true, ..Default::default() };
    let keys = KeysClient::connect(format!("http://{}", node.address().unwrap())).await.unwrap();
    let messages = keys.max_decoding_message_size(2 << 20).watch_within(request).await.unwrap();
    assert!(messages.into_inner().try_collect::<Vec<_>>().await.unwrap().len() > 3);
}

/// Regression: watches took all streams of the connection. A watch beyond the node's limit waited for its deadline.
#[tokio::test]
async fn watches_take_further_connections_up_to_the_limit_of_the_node() {
    let (_dir, _node, client) = start(|node| node.streams_max(2).watches_max(3)).await;
    let (client, mut watches) = (client.with_deadline(Duration::from_secs(3_600)), Vec::new());
    let refusal = async {
        loop {
            match watch(&client, "").await {
                Ok(watch) => watches.push(watch),
                Err(failure) => break failure,
            }
        }
    };
    let refusal = timeout(PATIENCE, refusal).await.expect("the refusal comes before the deadline");
    assert!(refusal.message.contains("limit of 3 watches"), "{refusal}");
    client.put("k", "v").await.unwrap();
    let mut last = watches.into_iter().next_back().unwrap();
    assert_eq!(next_value(&mut last).await, "v");
}

/// Regression: the first ten rows of a scan cost a page of 1 MiB.
#[tokio::test]
async fn the_pages_of_a_scan_start_short_and_grow() {
    let (_dir, node, client) = start(|node| node).await;
    let (keyspace, mut batch) = (client.keyspace(), Batch::new());
    (1_000..2_000).for_each(|number| _ = batch.put(number.to_string(), [0; 1_200]));
    keyspace.commit(batch).await.unwrap();
    let (view, all) = (keyspace.view(At::NOW).await.unwrap(), || Scan::new(KeyRange::ALL));
    for (rows, pages) in [(10, 1), (15, 2), (100, 3), (1_000, 4)] {
        assert_calls(&node, pages, async || assert_eq!(view.scan(all()).take(rows).count().await, rows))
            .await;
        assert_calls(&node, pages, async || {
            let (_, listed) = keyspace.scan(all(), Consistency::Linearizable).await.unwrap();
            assert_eq!(listed.take(rows).count().await, rows);
        })
        .await;
    }
}

/// Regression: `get_many` of a transaction made one call for each key.
#[tokio::test]
async fn a_transaction_of_known_keys_takes_three_calls() {
    let (_dir, node, client) = start(|node| node).await;
    put(&*node.keyspace(), "2", "stored");
    let prepare = async |keys: usize| {
        let mut transaction = Transaction::begin(client.keyspace()).await.unwrap();
        transaction.put("1", "own".into(), Expiry::Never);
        let values = transaction.get_many((0..keys).map(|key| key.to_string())).await.unwrap();
        assert_eq!(values[..4], [None, Some("own".into()), Some("stored".into()), None]);
        transaction
    };
    for keys in [10, 1_000] {
        assert_calls(&node, 3, async || drop(prepare(keys).await.commit().await.unwrap())).await;
    }
    for changed in ["2", "9"] {
        let mut transaction = prepare(10).await;
        put(&*node.keyspace(), changed, "stored");
        assert_eq!(transaction.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
    }
}

/// The connection of the first watch must not end with the runtime that has polled it.
#[tokio::test]
async fn watches_work_after_the_runtime_of_the_first_one_has_ended() {
    let (_dir, _node, client) = start(|node| node).await;
    let other = client.clone();
    let first = move || tokio::runtime::Runtime::new().unwrap().block_on(watch(&other, "")).map(drop);
    tokio::task::spawn_blocking(first).await.unwrap().unwrap();
    watch(&client, "").await.unwrap();
}

/// Each call of such a client tried until its deadline, and then blamed the nodes.
#[tokio::test]
async fn a_client_whose_runtime_has_ended_fails_at_once_and_says_so() {
    let (_dir, node, _) = start(|node| node).await;
    let address = node.address().unwrap().to_string();
    let connect = move || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::builder().deadline(2 * PATIENCE).connect([address]).await.unwrap();
            client.put("k", "v").await.unwrap();
            let open_watch = watch(&client, "other").await.unwrap();
            (client, open_watch)
        })
    };
    let (client, mut open_watch) = tokio::task::spawn_blocking(connect).await.unwrap();

    let calls = async {
        [
            client.put("k", "lost").await.unwrap_err().to_string(),
            client.tokens().list().await.unwrap_err().to_string(),
            client.cluster().members().await.unwrap_err().to_string(),
            client.cluster().status().await.remove(0).1.unwrap_err().to_string(),
            client.cluster().transfer(None).await.unwrap_err().to_string(),
            watch(&client, "").await.unwrap_err().to_string(),
            loop {
                if let Err(failure) = open_watch.next().await.unwrap() {
                    break failure.to_string();
                }
            },
        ]
    };
    for message in timeout(PATIENCE, calls).await.expect("no call waits for its deadline") {
        assert!(message.contains("runtime that this client was connected on has ended"), "{message}");
    }

    // The keyspace has a runtime of its own.
    let value = client.keyspace().get(Lookup::Key(b"k"), Consistency::Linearizable).await.unwrap();
    assert_eq!(value.unwrap(), "v");
}

/// Regression: the task of the heartbeats encoded and decoded such a write as one entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f35_a_write_with_many_rows_takes_several_entries_and_is_one_commit() {
    let (_dir, node, client) = start(|builder| builder).await;
    client.put("first", "v").await.unwrap();
    let before =
        eventually("the put is applied", async || Some(node.status()).filter(|it| it.applied_sequence == 1))
            .await;
    let mut batch = Batch::new();
    for number in 0..20_000_u32 {
        batch.put(number.to_be_bytes(), [7; 250]);
    }
    assert_eq!(client.keyspace().commit(batch).await.unwrap().sequence, Some(2));
    eventually("the log has three parts and their commit", async || {
        let status = node.status();
        status.live_keys == 20_001 && status.last_log_index >= before.last_log_index.map(|index| index + 4)
    })
    .await;
    node.shutdown().await;
}
