//! Three nodes form a cluster, and go on when their leader stops. A real service runs one node in each instance.
//!
//!     cargo run -p pentad-cluster-backend --example embedded_nodes

use std::time::Duration;

use pentad_cluster_backend::{ClientApi, Node};
use tokio::time::timeout;

const WAIT_MAX: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let builder = |name: &str| Node::builder(folder.path().join(name)).listen("127.0.0.1:0");

    let first = builder("n1").start()?;
    first.ready(WAIT_MAX).await?;
    let address = first.address().ok_or("the node does not listen")?.to_string();

    // By default the leader promotes a new node in the background. This program needs all three votes at once.
    let second = builder("n2").join(&address).becomes_voter(false).start()?;
    let third = builder("n3").join(&address).becomes_voter(false).start()?;
    second.ready(WAIT_MAX).await?;
    third.ready(WAIT_MAX).await?;
    first.promote(second.node_id()).await?;
    first.promote(third.node_id()).await?;
    for node in [&first, &second, &third] {
        println!("node {} {}", node.node_id(), if node.is_leader() { "leads" } else { "follows" });
    }

    // Any node accepts a write. It is on the disks of a majority when the call returns.
    second.put("user:1", "Ada").await?;

    let mut leader = third.leader_change_notifier();
    first.shutdown().await;
    let successor = leader.wait_for(|info| info.is_some_and(|info| info.leader_id != first.node_id()));
    let successor = timeout(WAIT_MAX, successor).await??.ok_or("there is no leader")?;
    println!("node {} has stopped, and node {} leads", first.node_id(), successor.leader_id);

    let name = third.get("user:1").await?.ok_or("no such key")?;
    println!("user:1 is still {}", String::from_utf8_lossy(&name));

    tokio::join!(second.shutdown(), third.shutdown());
    Ok(())
}
