//! Node processes, and the verbs that ask them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use pentad_testkit::{Process, free_address, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

pub(crate) struct Processes {
    pub(crate) nodes: Vec<Node>,
    dir: tempfile::TempDir,
    /// The directory of certificates for nodes and verbs; without one nothing is encrypted.
    certs: Option<PathBuf>,
}

pub(crate) struct Node {
    pub(crate) address: String,
    store: PathBuf,
    certs: Option<PathBuf>,
    child: Option<Process>,
}

impl Processes {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), certs: None, nodes: Vec::new() }
    }

    /// The same for nodes and verbs that encrypt with `certs`.
    pub(crate) fn with_certs(certs: PathBuf) -> Self {
        Self { certs: Some(certs), ..Self::new() }
    }

    /// Three nodes, started as in the manual: one begins, the others join.
    pub(crate) fn three() -> Self {
        Self::new().with_three(&[])
    }

    pub(crate) fn with_three(mut self, arguments: &[&str]) -> Self {
        self.add(&[&["--new-cluster"], arguments].concat());
        self.grow_to(3, arguments);
        self
    }

    /// Lets nodes join the first one, and waits until all vote.
    pub(crate) fn grow_to(&mut self, count: usize, arguments: &[&str]) {
        let first = self.nodes[0].address.clone();
        while self.nodes.len() < count {
            self.add(&[&["--join", &first], arguments].concat());
        }
        until("all vote", || self.voters() == count);
    }

    pub(crate) fn voters(&self) -> usize {
        self.members().iter().filter(|member| member["status"] == "active").count()
    }

    pub(crate) fn add(&mut self, arguments: &[&str]) {
        self.add_in(&format!("n{}", self.nodes.len() + 1), arguments);
    }

    /// Starts another node in a directory of this name.
    pub(crate) fn add_in(&mut self, name: &str, arguments: &[&str]) {
        let store = self.dir.path().join(name);
        let mut node = Node { address: free_address(), store, certs: self.certs.clone(), child: None };
        node.start(arguments);
        self.nodes.push(node);
    }

    /// A path beside the directories of the nodes.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// All addresses in the form for `--endpoints`.
    pub(crate) fn endpoints(&self) -> String {
        self.nodes.iter().map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Runs a verb with all nodes as endpoints.
    pub(crate) fn pentad(&self, arguments: &[&str]) -> Output {
        let mut all = Vec::new();
        if let Some(certs) = &self.certs {
            all.extend(["--certs", certs.to_str().unwrap()]);
        }
        all.extend(arguments);
        pentad_at(&self.endpoints(), &all)
    }

    /// The members, as reported by any node.
    pub(crate) fn members(&self) -> Vec<Value> {
        let output = self.pentad(&["--json", "cluster", "members"]);
        if !output.status.success() {
            return Vec::new();
        }
        let Ok(Value::Array(members)) = serde_json::from_slice(&output.stdout) else {
            panic!("members are a list: {}", String::from_utf8_lossy(&output.stdout));
        };
        members
    }

    pub(crate) fn leader(&self) -> usize {
        until("someone leads", || {
            let members = self.members();
            let leader = members.iter().find(|member| member["role"] == "leader");
            let address = leader.and_then(|leader| leader["address"].as_str()).unwrap_or_default();
            self.nodes.iter().position(|node| node.address == address)
        })
    }
}

/// Runs a verb with the given endpoints.
pub(crate) fn pentad_at(endpoints: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["--endpoints", endpoints]).args(arguments).stdin(Stdio::null()).output().unwrap()
}

impl Node {
    /// Starts the node, and returns when it prints its address.
    pub(crate) fn start(&mut self, arguments: &[&str]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("serve").arg("--store").arg(&self.store).args(["--listen", &self.address, "--json"]);
        match &self.certs {
            Some(certs) => command.arg("--certs").arg(certs),
            None => command.arg("--insecure"),
        };
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = Process::spawn(command.stderr(File::create(self.log_path()).unwrap())).unwrap();
        let line = child.first_line();
        let said: Value = serde_json::from_str(&line)
            .unwrap_or_else(|_| panic!("it says where it listens, not {line:?}: {}", self.log()));
        assert_eq!(said["listening"], self.address.as_str());
        self.child = Some(child);
    }

    pub(crate) fn store(&self) -> &Path {
        &self.store
    }

    /// Runs a verb on the directory of the stopped node.
    pub(crate) fn pentad(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("--store").arg(&self.store).args(arguments).stdin(Stdio::null()).output().unwrap()
    }

    fn log_path(&self) -> PathBuf {
        self.store.with_extension("log")
    }

    /// The log since the last start.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap()
    }

    /// Kills the node with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child.take().unwrap().kill();
    }

    /// Ends the node with SIGTERM and checks its exit code.
    pub(crate) fn end(&mut self) {
        let mut child = self.child.take().unwrap();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success());
    }
}
