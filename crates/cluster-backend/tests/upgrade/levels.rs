//! Commands of level 1 in a cluster with a member of version 0.1.0, which does not know them.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_keyspace::{ErrorKind, Expiry};
use pentad_testkit::{Process, eventually, free_address};
use pentad_testkit_nodes::Cluster;
use tokio::task::block_in_place;

use crate::calls::{commit, connect, pattern, send, tail};

fn start_older(directory: &Path, address: &str, join: &str) -> Process {
    let mut command = Command::new(std::env::var("PENTAD_OLD").expect("PENTAD_OLD names a program"));
    command.args(["serve", "--insecure", "--listen", address, "--join", join, "--store"]).arg(directory);
    Process::spawn(command.stdout(Stdio::null())).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_commands_wait_until_the_older_member_is_upgraded() {
    let trio = Cluster::start(3, &|builder, _, _| {
        builder.log_entries_kept(10).compare_replicas(Duration::from_millis(100))
    })
    .await;
    trio.lead(0).await;
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let older = start_older(&dir.path().join("older"), &address, &trio.address(0));
    let first = trio.node(0);
    eventually("it votes", async || {
        let members = first.members().await.unwrap().members;
        members.get(3).is_some_and(|member| member.role() == pentad_client::wire::Role::Follower)
    })
    .await;
    let places = [first.keyspace(), trio.node(1).keyspace(), connect([address.clone()]).await];
    for leader in [1, 4] {
        eventually("it leads", async || first.transfer_leadership(Some(leader)).await.is_ok()).await;
        for keyspace in &places {
            for error in [
                tail(keyspace).await.unwrap_err(),
                commit(keyspace, |batch| batch.delete_hashed(1)).await.unwrap_err(),
            ] {
                assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
                assert!(error.to_string().contains(&format!("upgrade node 4 at {address}")), "{error}");
            }
            let mut upload = keyspace.upload().unwrap();
            send(&mut upload, &pattern(3 << 20));
            let staged = block_in_place(|| upload.finish()).unwrap();
            commit(keyspace, |batch| batch.delete_with_hashed("k").put_content("k", staged, Expiry::Never))
                .await
                .unwrap();
        }
    }
    eventually("it leads", async || first.transfer_leadership(Some(2)).await.is_ok()).await;
    drop(older);
    let error = tail(&places[0]).await.unwrap_err();
    assert!(error.to_string().contains(&format!("node 4 at {address}")), "{error}");

    let upgraded = Node::builder(dir.path().join("older")).listen(&address).start().unwrap();
    eventually("all know the commands", async || tail(&places[0]).await.is_ok()).await;
    assert_eq!(tail(&upgraded.keyspace()).await.unwrap(), 6 * 16);
    assert!(*upgraded.store().unwrap().get("k").unwrap().unwrap() == pattern(3 << 20));
    let mut late = start_older(&dir.path().join("late"), &free_address(), &trio.address(0));
    eventually("an older node is refused", async || late.try_wait().unwrap().is_some()).await;
    assert_eq!(first.members().await.unwrap().members.len(), 4);
}
