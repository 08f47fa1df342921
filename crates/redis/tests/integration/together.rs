//! Many commands and many clients at once.

use std::time::Duration;

use pentad_keyspace::turns::{Claim, KeySet};
use pentad_testkit::{PATIENCE, eventually};

use crate::support::{Served, ServedDirectory, shut_down};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn increments_of_many_clients_add_up() {
    let served = Served::start().await;
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut client = served.client().await;
        clients.push(tokio::spawn(async move {
            for _ in 0..50 {
                assert!(client.ask("INCR n").await.starts_with('('));
            }
        }));
    }
    for client in clients {
        client.await.unwrap();
    }
    assert_eq!(served.client().await.ask("GET n").await, "\"1000\"");
    served.node.shutdown().await;
}

#[tokio::test]
async fn pipelined_counters_keep_their_deadlines_and_fail_alone() {
    let node = Served::start().await;
    let directory = ServedDirectory::start().await;
    for mut client in [node.client().await, directory.client().await] {
        client.pipeline("SET brief 5 EXAT 4000000000; SET padded 07").await;
        let replies =
            client.pipeline("INCR brief; DECR new; INCRBY brief 10; DECRBY new 9223372036854775807").await;
        assert_eq!(replies, "(6); (-1); (16); (-9223372036854775808)");
        assert_eq!(client.pipeline("EXPIRETIME brief; TTL new").await, "(4000000000); (-1)");
        let replies = client.pipeline("INCR brief; DECR new; INCR brief").await;
        assert_eq!(replies, "(17); !ERR increment or decrement would overflow; (18)");
        let replies = client.pipeline("INCR brief; INCR padded").await;
        assert_eq!(replies, "(19); !ERR value is not an integer or out of range");
        let replies = client.pipeline("GET brief; GET new; GET padded; GET absent").await;
        assert_eq!(replies, r#""19"; "-9223372036854775808"; "07"; nil"#);
    }
    node.node.shutdown().await;
    directory.server.shutdown().await;
}

#[tokio::test]
async fn increments_through_three_nodes_return_each_number_once() {
    let nodes = Served::three().await;
    let work = async |served: &Served| {
        let mut client = served.client().await;
        let mut numbers = Vec::new();
        for _ in 0..10 {
            let replies = client.pipeline("INCR n; INCR n").await;
            numbers.extend(
                replies.split("; ").map(|reply| reply.trim_matches(['(', ')']).parse::<u32>().unwrap()),
            );
        }
        numbers
    };
    let mut numbers = futures_util::future::join_all(nodes.iter().map(work)).await.concat();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=60));
    shut_down(nodes).await;
}

#[tokio::test]
async fn a_pipeline_in_one_packet_is_one_commit() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let pipeline: String = (0..100).map(|key| format!("SET {key} value\r\n")).collect();
    client.send_bytes(pipeline.as_bytes()).await;
    for _ in 0..100 {
        assert_eq!(client.reply().await, "OK");
    }
    assert_eq!(served.node.store().unwrap().sequence().0, 1);
    served.node.shutdown().await;
}

#[tokio::test]
async fn blocks_in_one_packet_share_a_commit_and_fail_alone() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let block = |middle: &str| format!("MULTI\r\nINCR n\r\n{middle}\r\nEXEC\r\n");
    client.send_bytes(block("EXPIRE n 600").repeat(50).as_bytes()).await;
    for number in 1..=50 {
        for reply in ["OK", "QUEUED", "QUEUED", &format!("[({number}) (1)]")] {
            assert_eq!(client.reply().await, reply);
        }
    }
    assert_eq!(served.node.store().unwrap().sequence().0, 1);
    let blocks = ["GET n", "NOSUCH", "DISCARD", "PUBLISH c m", "GET n"].map(block);
    client.send_bytes(blocks.join("PUBLISH c m\r\n").as_bytes()).await;
    let expected = "OK,QUEUED,QUEUED,[(51),(0),OK,QUEUED,unknown,EXECABORT,(0),OK,QUEUED,OK,without MULTI,(0),\
                    OK,QUEUED,QUEUED,[(52) (0)],(0),OK,QUEUED,QUEUED,[(53)";
    for part in expected.split(',') {
        let reply = client.reply().await;
        assert!(reply.contains(part), "{reply} lacks {part}");
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn commands_that_are_sent_together_keep_their_order() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let commands = [
        "SET k 1", "GET k", "INCR k", "INCR k", "GET k", "DEL k", "GET k", "DBSIZE", "SET k 5", "NOSUCH",
        "GET k",
    ];
    for command in commands {
        client.send(command).await;
    }
    let replies = [
        "OK",
        "\"1\"",
        "(2)",
        "(3)",
        "\"3\"",
        "(1)",
        "nil",
        "(0)",
        "OK",
        "!ERR unknown command 'NOSUCH', with args beginning with: ",
        "\"5\"",
    ];
    for (command, reply) in commands.iter().zip(replies) {
        assert_eq!(client.reply().await, reply, "{command}");
    }
    served.node.shutdown().await;
}

/// The answers to a group would take more memory than a group may: it is answered in parts.
#[tokio::test]
async fn many_large_values_are_read_in_one_go() {
    let served = Served::start().await;
    let mut client = served.client().await;
    client.send_words(&["SET".into(), "k".into(), "x".repeat(1 << 20)]).await;
    assert_eq!(client.reply().await, "OK");
    let gets = 40;
    for _ in 0..gets {
        client.send("GET k").await;
        client.send("INCR n").await;
    }
    for count in 1..=gets {
        assert_eq!(client.reply().await.len(), (1 << 20) + 2);
        assert_eq!(client.reply().await, format!("({count})"));
    }
    served.node.shutdown().await;
}

/// Regression: the node stopped reading while the client still wrote, and both waited for ever.
#[tokio::test]
async fn a_pipeline_may_exceed_all_socket_buffers() {
    let served = Served::start().await;
    let (mut client, filler) = (served.client().await, "x".repeat(1 << 16));
    let writing = async {
        for number in 0..1_000 {
            client.send_words(&["ECHO".into(), format!("{number} {filler}")]).await;
        }
    };
    tokio::time::timeout(PATIENCE, writing).await.expect("the node keeps reading");
    for number in 0..1_000 {
        assert!(client.reply().await.starts_with(&format!("\"{number} x")));
    }
    served.node.shutdown().await;
}

/// Regression: a key that was too long failed all commands of its pipeline.
#[tokio::test]
async fn a_refused_write_fails_alone() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let long = "k".repeat(70_000);
    client
        .send_bytes(format!("INCR n\r\n*2\r\n$4\r\nINCR\r\n$70000\r\n{long}\r\nINCR n\r\n").as_bytes())
        .await;
    assert_eq!(client.reply().await, "(1)");
    assert!(client.reply().await.starts_with("!ERR a key has 70000 bytes"));
    assert_eq!(client.reply().await, "(2)");
    served.node.shutdown().await;
}

#[tokio::test]
async fn blocks_and_scripts_of_three_nodes_are_atomic_across_databases() {
    let nodes = Served::three().await;
    let script = "EVAL \"local a = redis.call('incr', 'n') redis.call('select', 1) return a - redis.call('incr', 'n')\" 0";
    let work = async |served: &Served| {
        let mut client = served.client().await;
        for _ in 0..15 {
            assert_eq!(client.pipeline(script).await, "(0)");
            for verb in ["INCR", "GET"] {
                client.pipeline(&format!("MULTI; {verb} n; SELECT 1; {verb} n; SELECT 0")).await;
                let replies = client.ask("EXEC").await;
                let replies = Vec::from_iter(replies[1..].split(' '));
                assert_eq!(replies[0], replies[2]);
            }
        }
    };
    futures_util::future::join_all(nodes.iter().map(work)).await;
    assert_eq!(nodes[1].client().await.ask("GET n").await, "\"90\"");
    shut_down(nodes).await;
}

/// A key often expires between the view and the commit here, which is a conflict.
#[tokio::test]
async fn a_counter_that_keeps_expiring_never_fails_or_loses_its_deadline() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let script = "EVAL \"redis.call('set', 'n', 0, 'PX', 2, 'NX') redis.call('incr', 'n') \
        return redis.call('pttl', 'n') >= 0\" 0";
    for _ in 0..200 {
        assert_eq!(client.pipeline(script).await, "(1)");
    }
    served.node.shutdown().await;
}

/// Each expiry was a conflict, so the command failed after a hundred runs.
#[tokio::test(flavor = "multi_thread")]
async fn f32_keys_are_deleted_while_they_expire() {
    let served = Served::start().await;
    let (mut client, mut batch) = (served.client().await, pentad_keyspace::Batch::new());
    let keys = Vec::from_iter((0..5_000).map(|page| format!("page:{page}")));
    for (key, page) in keys.iter().zip(1..) {
        batch.put_expiring(key, "x", page * Duration::from_millis(20));
    }
    served.node.keyspace().commit(batch).await.unwrap();
    client.send_words(&[&["DEL".to_owned()], &keys[..]].concat()).await;
    let deleted = client.reply().await;
    assert!(deleted.trim_matches(['(', ')']).parse::<u32>().is_ok_and(|keys| keys > 0), "{deleted}");
    assert_eq!(client.ask("DBSIZE").await, "(0)");
    served.node.shutdown().await;
}

/// A write that waited for a turn held the queue of all writes.
#[tokio::test(flavor = "multi_thread")]
async fn f32_a_write_that_waits_for_a_turn_lets_other_clients_pass() {
    let served = Served::start().await;
    let (mut waiting, mut other, mut keys) =
        (served.client().await, served.client().await, KeySet::default());
    keys.add_key("", b"held");
    // By chance a write of the other client shares the waiting batch, or a stall outlasts the turn.
    eventually("other writes pass", async || {
        other.ask("DEL held").await;
        let turn = served.node.keyspace().claim(&Claim::new(keys.clone(), PATIENCE)).await.unwrap();
        waiting.send("SET held 1").await;
        for _ in 0..10 {
            assert_eq!(other.ask("SET free 1").await, "OK");
        }
        let held = other.ask("GET held").await;
        drop(turn);
        assert_eq!(waiting.reply().await, "OK");
        held == "nil"
    })
    .await;
    served.node.shutdown().await;
}
