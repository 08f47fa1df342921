//! Measures the memory of a long-running node.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_cluster_backend::Node;

use crate::support::{call, put};

/// The number of keys, which are overwritten again and again.
const KEYS: u64 = 19_296;

/// The anonymous memory of this process in MiB.
fn anonymous_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

/// Prints the memory of a node as its commits grow. `PENTAD_COMMITS` sets their number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement that takes minutes"]
async fn memory_of_a_node_by_commits() {
    pentad_testkit::needs_linux!("/proc");
    let commits: u64 = std::env::var("PENTAD_COMMITS").map_or(1_000_000, |count| count.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path().join("node")).start().unwrap();
    let value = "v".repeat(100);
    for part in 0..10 {
        let range = part * commits / 10..(part + 1) * commits / 10;
        let writes = range.map(|number| {
            let (node, write) = (node.clone(), put(&format!("k{:06}", number * 7_919 % KEYS), &value));
            async move { call(&node, write).await.unwrap() }
        });
        futures_util::stream::iter(writes).buffer_unordered(512).for_each(|_| async {}).await;
        println!("{} commits: {} MiB", (part + 1) * commits / 10, anonymous_mib());
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    println!("after a rest: {} MiB", anonymous_mib());
    node.shutdown().await;
    drop(node);
    println!("shut down: {} MiB", anonymous_mib());
}
