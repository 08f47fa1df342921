//! Starts nodes on free ports of this machine.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pentad_client::{Client, ClientApi as _, NodeStatus};

/// A time limit that only a hanging test reaches.
pub const PATIENCE: Duration = Duration::from_secs(120);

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
    process: Child,
    directory: tempfile::TempDir,
}

impl Node {
    /// Starts a node with further options, and waits until it listens.
    pub fn start(options: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let process = pentad()
            .current_dir(directory.path())
            .args(["serve", "--store", "node", "--insecure", "--listen", "127.0.0.1:0"])
            .args(["--d-engine", "127.0.0.1:0"])
            .args(options)
            .env_remove("PENTAD_LOG")
            .stdout(Stdio::piped())
            .stderr(File::create(directory.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let mut node = Self { address: String::new(), d_engine: String::new(), process, directory };
        let mut output = String::new();
        BufReader::new(node.process.stdout.as_mut().unwrap()).read_line(&mut output).unwrap();
        output += &std::fs::read_to_string(node.directory.path().join("log")).unwrap();
        let after = |text| output.lines().find_map(|line| line.split_once(text)).expect(&output).1;
        node.address = after("listening on ").to_owned();
        node.d_engine = format!("http://{}", after("d-engine are served address="));
        node
    }

    /// A client of Pentad that starts at this node.
    pub async fn client(&self) -> Client {
        Client::builder().deadline(PATIENCE).connect([&self.address]).await.unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// A cluster of three voters, the leader first.
pub async fn three_voters() -> Vec<Node> {
    let first = Node::start(&[]);
    let client = first.client().await;
    let join = ["--join", &first.address];
    let mut nodes = vec![Node::start(&join), Node::start(&join), first];
    let promoted = async {
        loop {
            let members = client.list_members().await.unwrap();
            let voters =
                members.iter().filter(|member| member.status == i32::from(NodeStatus::Active)).count();
            let leader = client.get_leader_id().await.unwrap();
            match members.into_iter().find(|member| Some(member.id) == leader) {
                Some(leader) if voters == 3 => return leader.address,
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    };
    let leader = tokio::time::timeout(PATIENCE, promoted).await.unwrap();
    nodes.sort_by_key(|node| node.address != leader);
    nodes
}
