//! Starts nodes on free ports of this machine.

use std::process::Command;

use pentad_client::{Client, ClientApi as _, NodeStatus};
use pentad_testkit::{PATIENCE, Process, eventually, free_address};

/// The command under test.
pub fn pentad() -> Command {
    Command::new(
        std::env::var_os("PENTAD").expect("PENTAD is the path of the command; `cargo xtask interop` sets it"),
    )
}

/// A running node. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    /// Host and port for clients of Pentad.
    pub address: String,
    /// The URL for clients of d-engine.
    pub d_engine: String,
    _process: Process,
    _directory: tempfile::TempDir,
}

impl Node {
    /// Starts a node with further options, and waits until it listens.
    pub fn start(options: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (mut command, d_engine) = (pentad(), free_address());
        command.current_dir(directory.path()).env("PENTAD_LOG", "error");
        command.args(["serve", "--store", "node", "--insecure", "--listen", "127.0.0.1:0"]);
        let (process, address) = Process::serve(command.args(["--d-engine", &d_engine]).args(options));
        Self { address, d_engine: format!("http://{d_engine}"), _process: process, _directory: directory }
    }

    /// A client of Pentad that starts at this node.
    pub async fn client(&self) -> Client {
        Client::builder().deadline(PATIENCE).connect([&self.address]).await.unwrap()
    }
}

/// A cluster of three voters, the leader first.
pub async fn three_voters() -> Vec<Node> {
    let first = Node::start(&[]);
    let client = first.client().await;
    let join = ["--join", &first.address];
    let mut nodes = vec![Node::start(&join), Node::start(&join), first];
    let leader = eventually("all three vote", async || {
        let members = client.list_members().await.unwrap();
        let voters = members.iter().filter(|member| member.status == i32::from(NodeStatus::Active)).count();
        let leader = client.get_leader_id().await.unwrap();
        members.into_iter().find(|member| voters == 3 && Some(member.id) == leader)
    })
    .await;
    nodes.sort_by_key(|node| node.address != leader.address);
    nodes
}
