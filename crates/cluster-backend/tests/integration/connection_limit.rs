//! Tests that nodes find each other while clients occupy all connections for clients.

use std::time::Duration;

use pentad_testkit::eventually_within;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{get, set, three_with};

/// The start of every HTTP/2 connection. It requests nothing.
const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const CONNECTIONS: usize = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_nodes_that_are_full_of_clients_before_they_find_each_other_elect_a_leader() {
    let mut trio = three_with(|builder| builder.connections_max(CONNECTIONS)).await;
    set(trio.node(0), "before", "1").await;
    trio.agree().await;
    (0..3).for_each(|number| trio.kill(number));
    // The clients connect as soon as the nodes listen, with a few more connections than allowed.
    let client_groups = [1, 2].map(|number| {
        let address = trio.address(number);
        tokio::spawn(async move {
            let mut idle_clients = Vec::new();
            while idle_clients.len() < CONNECTIONS + 4 {
                match TcpStream::connect(&address).await {
                    // A connection that is closed immediately may fail at the first write.
                    Ok(mut client) => {
                        drop(client.write_all(BEGINNING).await.map(|()| idle_clients.push(client)))
                    }
                    Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            }
            idle_clients
        })
    });
    for number in [1, 2] {
        trio.restart(number).await;
    }
    eventually_within(Duration::from_secs(15), "there is a leader again", async || {
        trio.all().any(|node| node.status().leader_id.is_some_and(|leader| leader != 1))
    })
    .await;
    set(trio.node(1), "after", "2").await;
    assert_eq!(get(trio.node(2), "before").await.as_deref(), Some("1"));
    for idle_clients in client_groups {
        assert!(idle_clients.await.unwrap().len() >= CONNECTIONS, "they were there all the time");
    }
}
