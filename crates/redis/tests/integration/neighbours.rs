//! Clients that take much memory or time, and the commands that find them.

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use pentad_testkit::eventually;

use crate::scripts::eval;
use crate::support::{Client, Served, ServedDirectory};

const MIB: usize = 1 << 20;

/// A node with the least budget, whose key `page` has 1 MiB.
async fn start() -> (Served, Client) {
    let served = Served::with(|builder| builder.call_bytes_max(0)).await;
    let mut client = served.client().await;
    client.ask(&format!("SETRANGE page {} x", MIB - 1)).await;
    (served, client)
}

/// The sum of a field over all connections.
async fn total(client: &mut Client, field: &str) -> usize {
    let list = client.ask("CLIENT LIST").await;
    list.split(' ').filter_map(|word| word.strip_prefix(field)?.parse::<usize>().ok()).sum()
}

fn read_pages(count: usize) -> String {
    format!("MGET{}", " page".repeat(count))
}

/// Regression: the clients of Redis ignored the budget.
#[tokio::test]
async fn f35_stalled_clients_give_way_and_a_deferred_write_takes_effect_once() {
    let (served, mut client) = start().await;
    assert!(client.ask(&read_pages(500)).await.contains("--call-bytes-max"));
    let (mut writer, mut reader) = (served.client().await, served.client().await);
    writer.send_bytes(format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", 45 * MIB).as_bytes()).await;
    reader.send(&read_pages(60)).await;
    eventually("both hold memory", async || total(&mut client, "tot-mem=").await >= 105 * MIB).await;
    assert_eq!(client.ask("GET page").await.len(), 2 * MIB + 1, "a light client passes");
    let block = format!("MULTI; INCR n; {}; EXEC", read_pages(5));
    eventually("the block runs", async || client.pipeline(&block).await.contains("[(1) [")).await;
    assert_eq!(client.ask("GET n").await, "\"1\"");
    assert!(total(&mut client, "tot-mem=").await < 64 * MIB);
    drop((writer, reader));
    eventually("all memory is free", async || total(&mut client, "tot-mem=").await < 1_024).await;
    served.node.shutdown().await;
}

#[tokio::test]
async fn f35_the_state_of_a_connection_counts_until_it_ends() {
    let (served, mut client) = start().await;
    let mut other = served.client().await;
    let word = "x".repeat(50_000);
    for (begin, end) in [("MULTI; GET", "DISCARD"), ("WATCH", "UNWATCH"), ("SUBSCRIBE", "UNSUBSCRIBE")] {
        other.pipeline(&format!("{begin} {word}")).await;
        eventually(begin, async || total(&mut client, "tot-mem=").await > word.len()).await;
        other.ask(end).await;
        eventually(end, async || total(&mut client, "tot-mem=").await < 1_024).await;
    }
    other.send_bytes(format!("*1001\r\n{}", "$1\r\nk\r\n".repeat(1_000)).as_bytes()).await;
    eventually("each argument counts", async || total(&mut client, "tot-mem=").await > 300_000).await;
    served.node.shutdown().await;
}

/// A slow script is interrupted in its batch, and runs again alone.
#[tokio::test]
async fn f35_a_slow_script_takes_effect_once_and_counts_as_slow() {
    let (served, mut client) = start().await;
    let script = "local n, t = redis.call('incr', 'slow'), redis.call('time')[1] \
                  while redis.call('time')[1] - t < 2 do for i = 1, 1e4 do end end return n";
    let others =
        (0..8).map(async |_| eval(&mut served.client().await, "return redis.call('incr', 'n')").await);
    assert_eq!(tokio::join!(eval(&mut client, script), join_all(others)).0, "(1)");
    assert_eq!(client.ask("MGET slow n").await, r#"["1" "8"]"#);
    assert!(total(&mut client, "slow-cmds=").await > 0);
    served.node.shutdown().await;
}

#[tokio::test]
async fn f35_clients_are_listed_and_killed_by_their_filters() {
    let (served, mut client) = start().await;
    let (mut named, mut listener) = (served.client().await, served.client().await);
    listener.ask("SUBSCRIBE news").await;
    let id = named.ask("CLIENT ID").await.replace(['(', ')'], "");
    named.pipeline("CLIENT SETNAME shop; SELECT 3; GET k").await;
    let line = client.ask(&format!("CLIENT LIST ID {id}")).await;
    assert!(["name=shop ", "db=3 ", "cmd=get ", "tot-cmds=4 "].iter().all(|it| line.contains(it)), "{line}");
    let address = line.split(' ').find_map(|word| word.strip_prefix("addr=")).unwrap();
    for (filters, reply) in [
        (&*format!("ID {id} TYPE pubsub"), "(0)"),
        ("TYPE pubsub SKIPME", "!ERR syntax error"),
        ("TYPE pubsub", "(1)"),
        (address, "OK"),
        (address, "!ERR No such client"),
        ("USER default", "(0)"),
        ("USER default SKIPME no", "(1)"),
    ] {
        let filters = filters.replace("USER", &format!("LADDR {} USER", served.address));
        assert_eq!(client.ask(&format!("CLIENT KILL {filters}")).await, reply, "{filters}");
    }
    assert_eq!([named.rest().await, listener.rest().await, client.rest().await], [0; 3]);
    served.node.shutdown().await;
}

#[tokio::test]
async fn f39_the_list_of_clients_shows_a_lock_and_a_write_waits_for_it() {
    let served = Served::with(|builder| builder.listen(pentad_testkit::free_address()).new_cluster()).await;
    let mut client = served.client().await;
    let store =
        pentad_any::AsyncStore::open(format!("pentad://{}", served.node.address().unwrap())).await.unwrap();
    let mut transaction = store.begin_write().await.unwrap();
    assert_eq!(total(&mut client, "locks=").await, 1);
    let mut writer = served.client().await;
    let holder = async {
        eventually("the lock ages", async || total(&mut client, "lock-age=").await >= 1).await;
        transaction.put("n", "41");
        transaction.commit().await.unwrap();
    };
    assert_eq!(tokio::join!(writer.ask("INCR n"), holder).0, "(42)");
    eventually("the lock is gone", async || total(&mut client, "locks=").await == 0).await;
    served.node.shutdown().await;
}

/// The jobs kept their memory in the queue. A command that also reads ended with an unknown outcome.
#[tokio::test]
async fn f39_commands_behind_the_lock_of_a_local_program_fail_with_a_known_outcome() {
    let served = ServedDirectory::start().await;
    let transaction = served.store.to_async().begin_write().await.unwrap();
    let value = "x".repeat(MIB);
    let mut replies = FuturesUnordered::from_iter((0..64).map(async |number| {
        let command = ["SET", "APPEND"][number % 2];
        served.client().await.ask(&format!("{command} page{number} {value}")).await
    }));
    while let Some(reply) = replies.next().await {
        assert!(reply.ends_with("has locked the namespace; nothing was written"), "{reply}");
    }
    drop(transaction);
    let mut client = served.client().await;
    assert_eq!(client.ask("APPEND page1 x").await, "(1)");
    assert_eq!(client.ask("DBSIZE").await, "(1)");
    served.server.shutdown().await;
}

/// A client timed out, reconnected and went on. Its first write then overwrote the later ones.
#[tokio::test]
async fn f39_a_write_behind_a_lock_ends_with_its_connection() {
    let served = ServedDirectory::start().await;
    let transaction = served.store.to_async().begin_write().await.unwrap();
    let mut client = served.client().await;
    client.send("SET key stale").await;
    client.end_requests().await;
    let reply = client.reply().await;
    assert!(reply.ends_with("the connection was closed behind a lock; nothing was written"), "{reply}");
    drop(transaction);
    assert_eq!(served.client().await.ask("DBSIZE").await, "(0)");
    served.server.shutdown().await;
}
