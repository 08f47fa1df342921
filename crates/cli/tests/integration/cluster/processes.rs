//! Node processes on ports that were free a moment ago.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The time limit for anything in these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes in one directory, each with its process.
pub(crate) struct Processes {
    dir: tempfile::TempDir,
    /// The directory of certificates for nodes and verbs; without one nothing is encrypted.
    certs: Option<PathBuf>,
    pub(crate) nodes: Vec<Process>,
}

/// A node.
pub(crate) struct Process {
    pub(crate) address: String,
    store: PathBuf,
    certs: Option<PathBuf>,
    child: Option<Child>,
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
        Self::new().with_three()
    }

    pub(crate) fn with_three(self) -> Self {
        let mut processes = self;
        processes.add(&[]);
        let first = processes.nodes[0].address.clone();
        processes.add(&["--join", &first]);
        processes.add(&["--join", &first]);
        until("all three vote", || {
            processes.members().iter().filter(|member| member["status"] == "active").count() == 3
        });
        processes
    }

    /// Starts another node.
    pub(crate) fn add(&mut self, arguments: &[&str]) {
        self.add_in(&format!("n{}", self.nodes.len() + 1), arguments);
    }

    /// Starts another node in a directory of this name.
    pub(crate) fn add_in(&mut self, name: &str, arguments: &[&str]) {
        let store = self.dir.path().join(name);
        let mut node = Process { address: free_address(), store, certs: self.certs.clone(), child: None };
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

    /// The index of the leader.
    pub(crate) fn leader(&self) -> usize {
        let mut found = None;
        until("someone leads", || {
            let members = self.members();
            let leader = members.iter().find(|member| member["role"] == "leader");
            let address = leader.and_then(|leader| leader["address"].as_str()).unwrap_or_default();
            found = self.nodes.iter().position(|node| node.address == address);
            found.is_some()
        });
        found.unwrap()
    }
}

/// Runs a verb with the given endpoints.
pub(crate) fn pentad_at(endpoints: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["--endpoints", endpoints]).args(arguments).stdin(Stdio::null()).output().unwrap()
}

impl Process {
    /// Starts the node, and returns when it prints its address.
    pub(crate) fn start(&mut self, arguments: &[&str]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("serve").arg("--store").arg(&self.store).args(["--listen", &self.address, "--json"]);
        match &self.certs {
            Some(certs) => command.arg("--certs").arg(certs),
            None => command.arg("--insecure"),
        };
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.stderr(File::create(self.log_path()).unwrap()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let said: Value = serde_json::from_str(&line)
            .unwrap_or_else(|_| panic!("it says where it listens, not {line:?}: {}", self.log()));
        assert_eq!(said["listening"], self.address.as_str());
        self.child = Some(child);
    }

    /// The directory of the node.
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
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Ends the node with SIGTERM and checks its exit code.
    pub(crate) fn end(&mut self) {
        let mut child = self.child.take().unwrap();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

pub(crate) fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

/// Waits until `done` returns true.
pub(crate) fn until(what: &str, mut done: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < end, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
