//! The views that nodes hold for a client, and reads that are longer than a message.

use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_keyspace::{
    At, Batch, Consistency, ErrorKind, Event, KeyRange, Lookup, Row, Scan, Values, WatchRequest, key_hash,
};
use pentad_testkit::{PATIENCE, eventually, eventually_within};

use crate::keyspace::{put, start};
use crate::support::three;

fn long(length: usize, seed: u8) -> Bytes {
    Vec::from_iter((0..251).map(|byte| byte ^ seed)).repeat(length.div_ceil(251)).into()
}

async fn all_released(node: &Node) {
    eventually_within(Duration::from_secs(30), "the node holds no view", async || {
        node.store().unwrap().stats().snapshots == 0
    })
    .await;
}

/// Regression: a view of a cluster only named a commit, so it was lost with the next prune.
#[tokio::test]
async fn a_view_outlives_overwrites_prunes_and_compaction_until_it_is_dropped() {
    let (_dir, node, addresses) = start();
    let keyspace = Client::connect(addresses).await.unwrap().keyspace();
    let empty = keyspace.view(At::NOW).await.unwrap();
    let other = keyspace.open_namespace("other").await.unwrap();
    put(&*other, "a", "other");
    put(&*keyspace, "a", "old");
    let view = keyspace.view(At::NOW).await.unwrap();
    put(&*other, "a", "new");
    put(&*keyspace, "a", "new");
    keyspace.prune(put(&*keyspace, "b", "new") + 1).await.unwrap();
    node.store().unwrap().compact().unwrap();
    assert_eq!(keyspace.view(At::Commit(view.sequence())).await.unwrap_err().kind(), ErrorKind::NotRetained);

    assert_eq!((empty.sequence(), empty.count(KeyRange::ALL).await.unwrap()), (0, 0));
    let lookups = [Lookup::Hash(key_hash(b"a")), Lookup::Key(b"b"), Lookup::KeyOrHash(b"a")];
    assert_eq!(view.get_many(&lookups).await.unwrap(), [Some("old".into()), None, Some("old".into())]);
    let aged: Vec<_> =
        view.newest_first(Values::All, 10).map_ok(|aged| aged.value).try_collect().await.unwrap();
    assert_eq!(aged, [Some("old".into())]);
    assert!(view.namespace("none").await.unwrap().is_none());
    let within = view.namespace("other").await.unwrap().unwrap();
    drop((view, empty));
    assert_eq!(within.get(Lookup::Key(b"a")).await.unwrap().unwrap(), "other");
    drop(within);
    all_released(&node).await;
}

#[tokio::test]
async fn f24_a_node_releases_abandoned_reads_and_the_views_of_a_dead_client() {
    let (_dir, node, addresses) = start();
    put(&*node.keyspace(), "a", long(3 << 20, 0));
    let client = Client::builder().connect_blocking(addresses.clone()).unwrap();
    let (_, rows) =
        client.keyspace().scan(Scan::new(KeyRange::ALL), Consistency::Linearizable).await.unwrap();
    assert!(node.store().unwrap().stats().snapshots > 0);
    drop(rows);
    all_released(&node).await;

    // This view is never dropped; its connection ends with the runtime.
    let dies = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            use pentad_client::Transport as _;
            use pentad_client::wire::{Nothing, ViewCall, ViewRequest, call, view_request::Kind};
            let client = Client::connect(addresses).await.unwrap();
            let request =
                ViewRequest { id: 1, hold: true, kind: Some(Kind::Open(Nothing {})), ..Default::default() };
            client.call(call::Kind::View(ViewCall { consistency: 0, request: Some(request) })).await.unwrap();
            assert_eq!(node.store().unwrap().stats().snapshots, 1);
            std::mem::forget(client);
        });
        node
    };
    all_released(&std::thread::spawn(dies).join().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f17_a_view_and_its_reads_continue_at_another_node() {
    let mut trio = three().await;
    let client =
        Client::builder().deadline(PATIENCE).connect((0..3).map(|number| trio.address(number))).await;
    let keyspace = client.unwrap().keyspace();
    let value = long(3 << 20, 1);
    let mut batch = Batch::new();
    batch.put("a", "1").put("long", &value).put("z", "2").put_expiring(
        "brief",
        "",
        Duration::from_millis(300),
    );
    keyspace.commit(batch).await.unwrap();
    eventually("the key expires", async || {
        keyspace.status(Consistency::Linearizable).await.unwrap().entries == 3
    })
    .await;
    let view = keyspace.view(At::NOW).await.unwrap();
    let mut batch = Batch::new();
    batch.delete_range(KeyRange::ALL);
    keyspace.commit(batch).await.unwrap();

    let mut pieces = view.pieces(Lookup::Key(b"long")).await.unwrap().unwrap();
    let mut rows = view.scan(Scan::new(KeyRange::ALL)).map_ok(Row::into_pair);
    let mut aged = view.newest_first(Values::All, usize::MAX).map_ok(|aged| aged.value.unwrap());
    assert_eq!(rows.try_next().await.unwrap(), Some(("a".into(), "1".into())));
    assert_eq!(aged.try_next().await.unwrap().unwrap(), "2");
    let held = |number: &usize| trio.node(*number).store().unwrap().stats().snapshots;
    trio.kill((0..3).max_by_key(held).filter(|number| held(number) > 0).unwrap());

    let mut read = Vec::new();
    while let Some(piece) = pieces.try_next().await.unwrap() {
        assert!(piece.len() <= 1 << 20);
        read.extend(piece);
    }
    assert!(read == value);
    assert!(
        rows.try_collect::<Vec<_>>().await.unwrap()
            == [("long".into(), value.clone()), ("z".into(), "2".into())]
    );
    assert!(aged.try_collect::<Vec<_>>().await.unwrap() == [value, "1".into()]);
    assert_eq!(
        view.get(Lookup::Key(b"brief")).await.unwrap(),
        None,
        "it had expired at the time of the view"
    );
    // The new node holds the view now.
    keyspace.prune(u64::MAX).await.unwrap();
    assert_eq!(view.count(KeyRange::ALL).await.unwrap(), 3);
}

#[tokio::test]
async fn many_lookups_and_long_listings_come_in_pages() {
    let (_dir, node, addresses) = start();
    let keyspace = Client::connect(addresses).await.unwrap().keyspace();
    let keys = Vec::from_iter((0..5_000).map(|number| format!("{number:0300}")));
    let mut batch = Batch::new();
    keys.iter().for_each(|key| _ = batch.put(key, &key[290..]));
    batch.put("long", long(2 << 20, 2));
    keyspace.commit(batch).await.unwrap();

    let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::KeyOrHash(key.as_bytes())));
    let values = keyspace.get_many(&lookups, Consistency::Linearizable).await.unwrap();
    assert!(values.into_iter().map(Option::unwrap).eq(keys.iter().map(|key| &key[290..])));
    let scan = Scan { reverse: true, values: Values::Short, limit: 4_901, ..Scan::new(KeyRange::ALL) };
    let rows: Vec<_> = keyspace.scan(scan, Consistency::Lease).await.unwrap().1.try_collect().await.unwrap();
    assert_eq!(rows[0], Row { key: "long".into(), value: None, deadline: None });
    assert!(rows[1..].iter().map(|row| &row.key).eq(keys[100..].iter().rev()));
    assert!(keyspace.last_value().await.unwrap().unwrap() == long(2 << 20, 2));
    assert!(keyspace.stored_bytes().await.unwrap() > 2 << 20);
    all_released(&node).await;
}

/// Regression: each of these reads failed, because its reply did not fit into a message.
#[tokio::test]
async fn f14_replies_that_are_longer_than_a_message_come_in_pieces() {
    let (_dir, node, addresses) = start();
    let keyspace = Client::builder().deadline(PATIENCE).connect(addresses).await.unwrap().keyspace();
    let (a, b) = (long(65 << 20, 3), long(2 << 20, 4));
    put(&*node.keyspace(), "a", &b);
    let sequence = put(&*node.keyspace(), "a", &a);
    assert!(keyspace.get(Lookup::Key(b"a"), Consistency::Linearizable).await.unwrap().unwrap() == a);
    assert!(keyspace.pairs(sequence).await.unwrap().unwrap() == [("a".into(), a.clone())]);

    let from = Some(sequence);
    let watch = keyspace.watch(WatchRequest { from, previous: true, ..Default::default() }).await.unwrap();
    let mut events = watch.try_filter(|event| std::future::ready(!matches!(event, Event::Progress(_))));
    let Some(Event::Commit(commit)) = events.try_next().await.unwrap() else { panic!("no commit") };
    let change = &commit.changes[0];
    assert!((&change.value, &change.previous) == (&Some(a), &Some(b)));
}

/// Regression: a failed backup reported its end, and a watch panicked after its end.
#[tokio::test]
async fn f31_streams_of_a_node_never_end_cleanly_after_a_failure() {
    let (_dir, node, addresses) = start();
    let client = Client::builder().deadline(PATIENCE).connect(addresses.clone()).await.unwrap();
    put(&*node.keyspace(), "a", "1");
    let mut backup = client.cluster().backup_from(&addresses[0]).await.unwrap();
    // The backup has no such part.
    backup.ask([Default::default()]);
    for _ in 0..3 {
        assert!(backup.next().await.is_err());
    }
    let mut refused = client.watch_in_namespace("none", Default::default(), Default::default());
    refused.try_next().await.unwrap_err();
    assert_eq!([refused.try_next().await, refused.try_next().await], [Ok(None), Ok(None)]);
}
