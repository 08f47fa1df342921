//! Plain SET commands and increments, which share a commit without a transaction.

use futures_util::future::join_all;
use pentad_keyspace::Batch;

use crate::support::{Client, Served, ServedDirectory};

/// A directory takes a draft and a node a batch, so `check` runs on both. It gets two connections.
async fn on_both(check: impl AsyncFn(Client, Client)) {
    let directory = ServedDirectory::start().await;
    check(directory.client().await, directory.client().await).await;
    directory.server.shutdown().await;
    let node = Served::start().await;
    check(node.client().await, node.client().await).await;
    node.node.shutdown().await;
}

#[tokio::test]
async fn an_increment_sees_the_earlier_commands_of_its_commit() {
    on_both(async |mut client, _| {
        client.pipeline("SET stored 5 EXAT 4000000000; SET reset 5 EXAT 4000000000").await;
        let commands =
            "INCR stored; INCR reset; SET reset 1; SET brief 7 EX 9000; DECR brief; INCR stored; INCR reset";
        assert_eq!(client.pipeline(commands).await, "(6); (6); OK; OK; (6); (7); (2)");
        assert_eq!(client.ask("MGET stored reset brief").await, r#"["7" "2" "6"]"#);
        assert_eq!(client.pipeline("EXPIRETIME stored; TTL reset").await, "(4000000000); (-1)");
        assert_ne!(client.ask("TTL brief").await, "(-1)");
    })
    .await;
}

#[tokio::test]
async fn short_and_long_values_replace_each_other_in_one_commit() {
    on_both(async |mut client, _| {
        let long = "x".repeat(600);
        let commands = format!("SET a {long}; SET b 1; INCR a; SET b {long}; SET a 1; SET c \"\"; INCR a");
        let replies = "OK; OK; !ERR value is not an integer or out of range; OK; OK; OK; (2)";
        assert_eq!(client.pipeline(&commands).await, replies);
        assert_eq!(client.ask("MGET a b c").await, format!(r#"["2" "{long}" ""]"#));
    })
    .await;
}

#[tokio::test]
async fn a_failed_increment_has_no_event() {
    on_both(async |mut client, mut listener| {
        client.ask("SET text word").await;
        listener.pipeline("PSUBSCRIBE __keyevent@0__:*").await;
        assert!(client.ask("INCR text").await.starts_with("!ERR value"));
        client.pipeline("SET n 9223372036854775807 EX 9000; INCR n; INCR text; DECR n; SET last 1").await;
        for (event, key) in [("set", "n"), ("expire", "n"), ("incrby", "n"), ("set", "last")] {
            let message = format!(r#"["pmessage" "__keyevent@0__:*" "__keyevent@0__:{event}" "{key}"]"#);
            assert_eq!(listener.reply().await, message);
        }
    })
    .await;
}

#[tokio::test]
async fn puts_create_a_dropped_database_again() {
    let served = ServedDirectory::start().await;
    let mut client = served.client().await;
    client.ask("SELECT 7").await;
    for (command, reply) in [("SET k 5", "OK"), ("INCR k", "(1)")] {
        client.ask("SET k 1").await;
        client.ask("SET k 2").await;
        let names = served.store.keyspace().namespaces(Default::default()).await.unwrap().names;
        served.store.keyspace().commit(Batch::new().drop_namespace(&names[0]).clone()).await.unwrap();
        assert_eq!(client.ask(command).await, reply);
        assert_eq!(client.ask("DBSIZE").await, "(1)");
    }
    served.server.shutdown().await;
}

/// Each database has its own queue, so these increments conflict with those of the blocks.
#[tokio::test(flavor = "multi_thread")]
async fn increments_of_two_queues_return_each_number_once() {
    let served = ServedDirectory::start().await;
    let work = async |number: usize| {
        let mut client = served.client().await;
        let commands = if number.is_multiple_of(2) {
            "SET other 1; INCR n"
        } else {
            client.ask("SELECT 1").await;
            "MULTI; SELECT 0; INCR n; SELECT 1; EXEC"
        };
        let mut sums = Vec::new();
        for _ in 0..25 {
            let replies = client.pipeline(commands).await;
            sums.push(replies.split(['(', ')']).nth(1).unwrap().parse::<u32>().unwrap());
        }
        sums
    };
    let mut sums = join_all((0..8).map(work)).await.concat();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=200));
    served.server.shutdown().await;
}
