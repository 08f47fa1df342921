//! Nodes of Pentad, a Redis or members of etcd, on free ports of the loopback interface.

use std::fs::File;
use std::process::Command;

use pentad_testkit::{Process, free_port, until};
use tempfile::TempDir;

/// Running servers. Dropping them kills them and removes their data.
#[derive(Debug)]
pub struct Servers {
    /// The ports for clients of Redis.
    pub redis: Vec<u16>,
    /// The ports for clients of etcd.
    pub etcd: Vec<u16>,
    /// The ports for peers, and for Pentad's own clients.
    pub peers: Vec<u16>,
    processes: Vec<Process>,
    directory: TempDir,
}

impl Servers {
    /// A cluster that speaks both protocols. The variable `PENTAD` names the command.
    pub fn pentad(nodes: usize) -> Self {
        Self::serve(nodes, "--new-cluster")
    }

    /// The same for a plain store, without Raft.
    pub fn standalone() -> Self {
        Self::serve(1, "--standalone")
    }

    fn serve(nodes: usize, first: &str) -> Self {
        let program =
            std::env::var("PENTAD").expect("PENTAD names the command; `cargo xtask interop` sets it");
        let program = std::fs::canonicalize(program).expect("PENTAD is the path of a file");
        let (mut servers, own) = Self::new(nodes);
        for (node, port) in own.iter().enumerate() {
            let how = if node == 0 { first.to_owned() } else { format!("--join 127.0.0.1:{}", own[0]) };
            let (redis, etcd) = (servers.redis[node], servers.etcd[node]);
            let line = format!(
                "serve --store n{node} --insecure {how} --listen 127.0.0.1:{port} \
                 --redis 127.0.0.1:{redis} --etcd 127.0.0.1:{etcd}"
            );
            servers.spawn(Command::new(&program).args(line.split(' ')));
        }
        let is_voter = |member: &&str| member.ends_with("false");
        for node in 0..nodes {
            servers.wait(servers.etcdctl(node).args(["member", "list"]), |text| {
                text.lines().filter(is_voter).count() == nodes
            });
        }
        servers
    }

    /// A Redis that syncs each write before it answers, as Pentad does.
    pub fn real_redis() -> Self {
        let (mut servers, _) = Self::new(1);
        let line =
            format!("--bind 127.0.0.1 --port {} --appendonly yes --appendfsync always", servers.redis[0]);
        servers.spawn(Command::new("redis-server").args(line.split(' ')).args(["--save", ""]));
        servers.wait(servers.redis_tool("redis-cli", 0).arg("ping"), |text| text == "PONG\n");
        servers
    }

    /// A cluster of etcd with its default settings.
    pub fn real_etcd(members: usize) -> Self {
        let (mut servers, peers) = Self::new(members);
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let all: Vec<_> = peers.iter().map(|port| format!("m{port}={}", url(*port))).collect();
        for (member, port) in peers.iter().enumerate() {
            let (peer, client, all) = (url(*port), url(servers.etcd[member]), all.join(","));
            let line = format!(
                "--name m{port} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
                 --listen-client-urls {client} --advertise-client-urls {client} --initial-cluster {all}"
            );
            servers.spawn(Command::new("etcd").args(line.split(' ')));
        }
        for member in 0..members {
            servers.wait(servers.etcdctl(member).args(["get", "any"]), |_| true);
        }
        servers
    }

    /// `etcdctl` for one of the servers, in their temporary directory.
    pub fn etcdctl(&self, server: usize) -> Command {
        let mut command = Command::new("etcdctl");
        command.arg(format!("--endpoints=127.0.0.1:{}", self.etcd[server]));
        command.env("ETCDCTL_API", "3").current_dir(self.directory.path());
        command
    }

    /// `redis-cli` or `redis-benchmark` for one of the servers.
    pub fn redis_tool(&self, program: &str, server: usize) -> Command {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &self.redis[server].to_string()]);
        command
    }

    /// No process yet, and three ports for each; the third is for its peers.
    fn new(count: usize) -> (Self, Vec<u16>) {
        let [redis, etcd, ports] = [(); 3].map(|()| Vec::from_iter((0..count).map(|_| free_port())));
        (
            Self {
                redis,
                etcd,
                peers: ports.clone(),
                processes: Vec::new(),
                directory: tempfile::tempdir().unwrap(),
            },
            ports,
        )
    }

    fn spawn(&mut self, command: &mut Command) {
        let log =
            || File::options().create(true).append(true).open(self.directory.path().join("log")).unwrap();
        let process = Process::spawn(command.current_dir(self.directory.path()).stdout(log()).stderr(log()));
        self.processes.push(process.unwrap_or_else(|error| not_installed(command, &error)));
    }

    fn wait(&self, command: &mut Command, is_ready: impl Fn(&str) -> bool) {
        let log = || std::fs::read_to_string(self.directory.path().join("log")).unwrap();
        until("the servers start", || output(command).ok().filter(|text| is_ready(text)).ok_or_else(log));
    }
}

/// Runs a command. Returns its output, or its messages if it fails.
pub fn output(command: &mut Command) -> Result<String, String> {
    let ran = command.output().unwrap_or_else(|error| not_installed(command, &error));
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if ran.status.success() { Ok(text(&ran.stdout)) } else { Err(text(&ran.stderr)) }
}

fn not_installed(command: &Command, error: &std::io::Error) -> ! {
    panic!("cannot run {:?}: {error}; interop/clients/README.md names the packages", command.get_program())
}
