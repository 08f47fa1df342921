//! Tests of the HTTP pages of a node, for tools and for people.

use std::net::SocketAddr;
use std::time::Duration;

use pentad_cluster_backend::{ErrorKind, Node};
use pentad_testkit::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{get, log, set, three};

/// Sends a request and returns the complete response.
async fn ask(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

pub(crate) async fn fetch(node: &Node, path: &str) -> String {
    ask(node.http_address().unwrap(), &format!("GET {path}")).await
}

/// The value of a metric. `name` includes its labels.
pub(crate) fn metric(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reports_its_health() {
    log();
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path().join("n")).http("127.0.0.1:0").start().unwrap();
    set(&node, "k", "v").await;
    get(&node, "k").await;
    for path in ["/livez", "/readyz"] {
        assert!(fetch(&node, path).await.starts_with("HTTP/1.1 200 "), "{path}");
    }
    let metrics = fetch(&node, "/metrics").await;
    assert!(metrics.contains("content-type: text/plain; version=0.0.4"), "{metrics}");
    for (name, value) in [
        ("pentad_call_duration_seconds_count{call=\"write\"}", 1.0),
        ("pentad_call_duration_seconds_count{call=\"get\"}", 1.0),
        ("pentad_store_keys", 1.0),
        ("pentad_accepts_writes", 1.0),
        ("pentad_raft_members{kind=\"voter\"}", 1.0),
    ] {
        assert_eq!(metric(&metrics, name), Some(value), "{name}\n{metrics}");
    }
    for name in [
        "pentad_disk_free_bytes",
        "pentad_raft_log_append_duration_seconds_count",
        "process_cpu_seconds_total",
    ] {
        assert!(metric(&metrics, name) > Some(0.0), "{name}\n{metrics}");
    }
    let page = fetch(&node, "/").await;
    assert!(
        page.contains("The cluster accepts writes.")
            && page.contains("content-security-policy: default-src 'none'")
    );

    let address = node.http_address().unwrap();
    assert!(ask(address, "POST /").await.starts_with("HTTP/1.1 405 "));
    assert!(fetch(&node, "/none").await.starts_with("HTTP/1.1 404 "));
    let taken = Node::builder(directory.path().join("other")).http(address.to_string()).start();
    assert_eq!(taken.map(drop).unwrap_err().kind(), ErrorKind::Io, "the address is taken");
    node.shutdown().await;
}

/// A dashboard that requests an unknown metric stays empty, and an alert on one never fires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboard_and_alerts_ask_for_metrics_that_there_are() {
    pentad_testkit::needs_linux!("/proc");
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path().join("n")).http("127.0.0.1:0").start().unwrap();
    let metrics = fetch(&node, "/metrics").await;
    let is_there = |name: &str| metrics.contains(&format!("# TYPE {name} "));
    for file in ["grafana-dashboard.json", "alerts.yaml"] {
        let path = format!("{}/../../deploy/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let names: Vec<&str> =
            words.filter(|word| word.starts_with("pentad_") || word.starts_with("process_")).collect();
        assert!(names.len() > 5, "{file}");
        for name in names {
            let series = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
            assert!(is_there(name) || series.is_some_and(is_there), "{file} asks for {name}");
        }
    }
    node.shutdown().await;
}

/// A silent client, or one with a head that is too long, occupies a connection for five seconds. Others must
/// be served in the meantime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_idle_connections_do_not_block_the_http_pages() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path().join("n")).http("127.0.0.1:0").start().unwrap();
    let address = node.http_address().unwrap();
    let mut silent = Vec::new();
    for _ in 0..40 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let mut huge = TcpStream::connect(address).await.unwrap();
    // The node may close the connection before everything is sent.
    drop(huge.write_all(format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(1 << 20)).as_bytes()).await);
    assert!(fetch(&node, "/livez").await.starts_with("HTTP/1.1 200 "));
    let mut nothing = Vec::new();
    for mut connection in silent {
        let ended = tokio::time::timeout(Duration::from_secs(20), connection.read_to_end(&mut nothing)).await;
        assert!(ended.is_ok(), "it is given up");
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_without_a_majority_a_node_lives_and_is_not_ready_and_says_why() {
    let mut trio = three().await;
    set(trio.node(0), "k", "v").await;
    let survivor = trio.node(0).clone();
    let ready = || fetch(&survivor, "/readyz");
    eventually("it is ready", async || ready().await.starts_with("HTTP/1.1 200 ")).await;
    trio.kill(1);
    trio.kill(2);
    eventually("it is not ready", async || ready().await.starts_with("HTTP/1.1 503 ")).await;
    assert!(fetch(&survivor, "/livez").await.starts_with("HTTP/1.1 200 "));
    let writability = survivor.members().await.unwrap().writability.unwrap();
    assert!(!writability.is_writable);
    assert!(writability.why_not.starts_with("1 of 3 voters answer, and 2 are needed"), "{writability:?}");
    let page = fetch(&survivor, "/").await;
    assert!(page.contains("The cluster accepts no writes.</strong> 1 of 3 voters answer"), "{page}");
    eventually("the leader says that it accepts no writes", async || {
        metric(&fetch(&survivor, "/metrics").await, "pentad_accepts_writes") == Some(0.0)
    })
    .await;
    drop(survivor);
}
