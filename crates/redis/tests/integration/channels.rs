//! Published messages and keyspace notifications. `beside_redis` compares the event names with Redis.

use pentad_cluster_backend::{ClientApi as _, Node};
use pentad_keyspace::Batch;
use pentad_testkit::{PATIENCE, eventually};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{Served, shut_down};

#[tokio::test]
async fn messages_reach_all_nodes_in_order_without_a_commit() {
    let mut nodes = Served::three().await;
    let mut listeners = Vec::new();
    for served in &nodes {
        listeners.push_mut(served.client().await).ask("SUBSCRIBE news").await;
    }
    let mut client = nodes[1].client().await;
    let replies =
        client.pipeline("PUBLISH news 1; PUBLISH news 2; PUBSUB NUMSUB news; PUBSUB CHANNELS").await;
    assert_eq!(replies, r#"(3); (3); ["news" (3)]; ["news"]"#);
    client.pipeline("EVAL \"redis.call('publish', 'news', 3)\" 0").await;
    for listener in &mut listeners {
        for number in 1..=3 {
            assert_eq!(listener.reply().await, format!(r#"["message" "news" "{number}"]"#));
        }
    }
    assert_eq!(nodes[0].node.store().unwrap().sequence().0, 0);
    nodes.pop().unwrap().node.shutdown().await;
    assert_eq!(client.ask("PUBLISH news 4").await, "(2)");
    shut_down(nodes).await;
}

#[tokio::test]
async fn a_node_that_has_missed_a_message_disconnects_its_subscribers() {
    let first = Served::with(|builder| builder.listen("127.0.0.1:0")).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let second = Node::builder(directory.path())
        .listen("127.0.0.1:0")
        .advertise(proxy.local_addr().unwrap().to_string());
    let second = second.becomes_voter(false).join(first.node.keyspace().place()).start().unwrap();
    let (target, (is_cut, cuts)) = (second.address().unwrap(), watch::channel(false));
    tokio::spawn(async move {
        loop {
            let ((mut from, _), mut cuts) = (proxy.accept().await.unwrap(), cuts.clone());
            let copy = async move {
                tokio::io::copy_bidirectional(&mut from, &mut TcpStream::connect(target).await?).await
            };
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = cuts.wait_for(|is_cut| *is_cut) => {}
                    _ = copy => {}
                }
            });
        }
    });
    second.ready(PATIENCE).await.unwrap();
    let mut client = first.client().await;
    assert_eq!(client.ask("PUBLISH news 0").await, "(0)", "a member need not serve the protocol");
    let address = second.serve_protocol("127.0.0.1:0", pentad_redis::Redis::default()).await.unwrap();
    let mut listener = crate::support::Client::connect(&address.to_string()).await;
    listener.ask("SUBSCRIBE news").await;
    assert_eq!(client.ask("PUBLISH news 1").await, "(1)");
    assert_eq!(listener.reply().await, r#"["message" "news" "1"]"#);
    is_cut.send_replace(true);
    assert_eq!(client.ask("PUBLISH news 2").await, "(0)");
    is_cut.send_replace(false);
    assert_eq!(listener.reply().await, "closed");
    tokio::join!(second.shutdown(), first.node.shutdown());
}

/// Regression: a subscriber received only the events of its selected database.
#[tokio::test]
async fn notifications_cover_new_databases_and_other_interfaces() {
    let served = Served::start().await;
    let (mut listener, mut client) = (served.client().await, served.client().await);
    listener.pipeline("PSUBSCRIBE __keyevent@*").await;
    let mut expect = async |event: &str| {
        assert_eq!(
            listener.reply().await,
            format!(r#"["pmessage" "__keyevent@*" "__keyevent@{event}" "k"]"#)
        );
    };
    client.pipeline("SELECT 1; SET k v PX 1").await;
    for event in ["1__:set", "1__:expire", "1__:expired"] {
        expect(event).await;
    }
    served.node.put("k", "v").await.unwrap();
    expect("0__:set").await;
    client.pipeline("SELECT 0; FLUSHDB").await;
    expect("0__:del").await;
    let orders = served.node.keyspace().open_namespace("orders").await.unwrap();
    orders.commit(Batch::new().put("k", "v").clone()).await.unwrap();
    expect("orders__:set").await;
    served.node.keyspace().commit(Batch::new().drop_namespace("orders").clone()).await.unwrap();
    assert_eq!(listener.reply().await, "closed");
    served.node.shutdown().await;
}

/// The node reads a large commit in parts. Its record names the events of all parts.
#[tokio::test]
async fn each_key_of_a_large_commit_is_notified_once() {
    let served = Served::start().await;
    let (mut listener, mut client) = (served.client().await, served.client().await);
    listener.pipeline("PSUBSCRIBE __keyevent@*").await;
    let keys = Vec::from_iter((0..5_000).map(|number| format!("{number:04}")));
    let pairs = keys.iter().flat_map(|key| [key.clone(), "v".to_owned()]);
    client.send_words(&Vec::from_iter(std::iter::once("MSET".to_owned()).chain(pairs))).await;
    client.reply().await;
    client.pipeline("FLUSHDB; SET last v").await;

    let changes = ["set", "del"].into_iter().flat_map(|event| keys.iter().map(move |key| (event, &key[..])));
    for (event, key) in changes.chain([("set", "last")]) {
        let expected = format!(r#"["pmessage" "__keyevent@*" "__keyevent@0__:{event}" "{key}"]"#);
        assert_eq!(listener.reply().await, expected);
    }
    served.node.shutdown().await;
}

/// Regression: a slow subscriber lost events, and stayed connected.
#[tokio::test]
async fn a_subscriber_that_does_not_read_is_disconnected() {
    let served = Served::start().await;
    let (mut listener, mut client) = (served.client().await, served.client().await);
    listener.ask("SUBSCRIBE news").await;
    let message = ["PUBLISH".to_owned(), "news".to_owned(), "x".repeat(4 << 20)];
    for _ in 0..32 {
        client.send_words(&message).await;
        client.reply().await;
    }
    eventually("the subscriber is gone", async || client.ask("PUBLISH news x").await == "(0)").await;
    assert!(listener.rest().await < 128 << 20);
    served.node.shutdown().await;
}
