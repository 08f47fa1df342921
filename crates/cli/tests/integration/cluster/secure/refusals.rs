//! A node refuses clients and connections without harm, and reports that to its operator.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use pentad_client::wire::cluster_client::ClusterClient;
use pentad_client::wire::keys_client::KeysClient;
use pentad_client::wire::{PutRequest, SnapshotRequest};
use pentad_testkit::{PATIENCE, Process, free_address, until};
use tonic::transport::Endpoint;

use super::certs::{Certs, refused};
use super::protocols::{Served, fetch, field, metric};
use crate::cluster::processes::pentad_at;

/// The limit of open files for a node.
const DESCRIPTORS: usize = 100;
/// The start of an HTTP/2 connection. It requests nothing.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Regression: idle connections took all file descriptors, and the node ended when it needed a new file.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f25_idle_connections_on_any_listener_leave_descriptors_for_the_files_of_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let (log, addresses) = (directory.path().join("log"), [(); 5].map(|()| free_address()));
    let [native, redis, _, _, http] = &addresses;
    let mut command = Command::new("sh");
    command.args([
        "-c",
        &format!("ulimit -n {DESCRIPTORS} && exec \"$@\""),
        "sh",
        env!("CARGO_BIN_EXE_pentad"),
    ]);
    command.args(["serve", "--insecure", "--new-cluster", "--store"]).arg(directory.path().join("node"));
    for (option, address) in ["--listen", "--redis", "--etcd", "--d-engine", "--http"].iter().zip(&addresses)
    {
        command.arg(option).arg(address);
    }
    let (_node, _) = Process::serve(command.stderr(std::fs::File::create(&log).unwrap()));
    let channel = Endpoint::from_shared(format!("http://{native}")).unwrap().connect().await.unwrap();

    for address in &addresses {
        let connect = |_| {
            let mut stream = TcpStream::connect(address).unwrap();
            if ![redis, http].contains(&address) {
                // The node may have closed the connection already.
                drop(stream.write_all(PREFACE));
            }
            stream
        };
        let mut idle: Vec<_> = (0..DESCRIPTORS).map(connect).collect();
        let last = idle.last_mut().unwrap();
        last.set_read_timeout(Some(PATIENCE)).unwrap();
        let read = last.read(&mut [0]).map_err(|error| error.kind());
        std::assert_matches!(
            read,
            Ok(0) | Err(ErrorKind::ConnectionReset),
            "{address} closes the last one: {read:?}"
        );

        let put = PutRequest { key: address.clone().into(), ..PutRequest::default() };
        KeysClient::new(channel.clone()).put(put).await.unwrap();
        ClusterClient::new(channel.clone())
            .snapshot(SnapshotRequest {})
            .await
            .expect("the node can open files");
        if address == redis {
            assert!(fetch(http, "/livez").starts_with("HTTP/1.1 200 "), "clients do not keep monitoring out");
        }
        drop(idle);
        until("the connections are gone", || metric(http, "pentad_connections") == Some(1));
    }
    assert!(metric(http, "pentad_connections_refused_total{reason=\"descriptors\"}") >= Some(5));
    fetch(redis, "/");
    assert_eq!(metric(http, "pentad_connections_refused_total{reason=\"wrong_protocol\"}"), Some(1));
    let log = std::fs::read_to_string(log).unwrap();
    assert!(
        log.contains("the process may open 100 files") && log.contains("descriptors for its files"),
        "{log}"
    );
}

/// Regression: neither the metrics nor the log showed that a node refused its clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f24_refusals_are_counted_by_reason_and_do_not_flood_the_log() {
    let served = Served::start();
    let token = served.token(&["--name", "shop", "--scope", "read", "--prefix", "shop/"]);
    let clients =
        |reason: &str| metric(&served.http, &format!("pentad_clients_refused_total{{reason=\"{reason}\"}}"));
    assert_eq!(["no_token", "invalid_token", "not_permitted", "rate_limit"].map(clients), [Some(0); 4]);

    let mut redis = served.redis();
    redis.ask(&format!("GET k\nAUTH hunter2\nAUTH {}0\nAUTH {token}", token.replace("pentad_", "pentad_0")));
    redis.ask(&["GET other"; 20].join("\n"));
    pentad_client::ClientApi::get(&served.client(&token).await, "other").await.unwrap_err();
    served.d_engine(&token, "HandleClientScan", field(2, "other")).await.unwrap_err();
    assert_eq!(["no_token", "invalid_token", "not_permitted"].map(clients), [1, 2, 22].map(Some));

    let address = served.cluster.endpoints();
    refused(&pentad_at(&address, &["get", "k"]), "encrypted connections only");
    refused(&pentad_at(&address, &["--certs", &Certs::new().client(), "get", "k"]), "is not signed");
    for reason in ["not_encrypted", "handshake"] {
        let name = format!("pentad_connections_refused_total{{reason=\"{reason}\"}}");
        until(reason, || metric(&served.http, &name) > Some(0));
    }

    let log = served.cluster.nodes[0].log();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("not_permitted")).collect();
    std::assert_matches!(lines[..], [line] if line.contains("\"shop\" is good for") && line.contains("from=127.0.0.1:"), "{log}");
    assert!(!log.contains("hunter2") && !log.contains(&token[24..40]), "{log}");
}
