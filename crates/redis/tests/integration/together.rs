//! Many commands and many clients at once.

use crate::support::Served;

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

#[tokio::test]
async fn subscribers_receive_changes() {
    let served = Served::start().await;
    let (mut listener, mut client) = (served.client().await, served.client().await);
    listener.send_words(&["SUBSCRIBE".into(), "__keyspace@0__:k".into()]).await;
    assert_eq!(listener.reply().await, "[\"subscribe\" \"__keyspace@0__:k\" (1)]");
    assert!(listener.ask("SUBSCRIBE news").await.starts_with("!ERR no channel 'news'"));
    assert!(listener.ask("GET k").await.starts_with("!ERR Can't execute 'get'"));
    // The subscription begins with the commits after its reply, as soon as the watch is running.
    let mut heard = None;
    for _ in 0..100 {
        client.ask("SET k v").await;
        let wait = std::time::Duration::from_millis(100);
        if let Ok(reply) = tokio::time::timeout(wait, listener.reply()).await {
            heard = Some(reply);
            break;
        }
    }
    assert_eq!(heard.as_deref(), Some("[\"message\" \"__keyspace@0__:k\" \"set\"]"));
    served.node.shutdown().await;
}
