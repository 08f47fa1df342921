//! F45: nodes with the settings of `deploy/`, under a loop that restarts them as a supervisor does.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use pentad_testkit::{Process, free_address, until};
use serde_json::Value;

use super::processes::{Processes, pentad_at};
use crate::run::Ran;
use crate::support::Sandbox;

/// systemd does not restart a node that ends with this code.
const USAGE: i32 = 2;

/// The `join` of a shipped file, with the addresses of the test in place of the file's own.
fn shipped_join(file: &str, key: &str, hosts: [&str; 3], addresses: &[String; 3]) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(file);
    let text = fs::read_to_string(path).unwrap();
    let lines = Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once(key)?.1)));
    let [list] = lines[..] else { panic!("{file} must give all nodes one list: {lines:?}") };
    let mut list = list.replace(['"', '[', ']', ' ', '\\'], "");
    for (host, address) in hosts.iter().zip(addresses) {
        list = list.replace(host, address);
    }
    list
}

struct Supervisor {
    sandbox: Sandbox,
    addresses: [String; 3],
    join: String,
    /// The nodes that should run.
    processes: [Option<Process>; 3],
}

impl Supervisor {
    fn new() -> Self {
        let addresses = [(); 3].map(|()| free_address());
        let machines = ["10.0.0.1:7420", "10.0.0.2:7420", "10.0.0.3:7420"];
        let join = shipped_join("pentad.toml", "# join = ", machines, &addresses);
        let containers = ["n1:7420", "n2:7420", "n3:7420"];
        assert_eq!(shipped_join("compose.yaml", "PENTAD_SERVE_JOIN: ", containers, &addresses), join);
        let pods = ["pentad-0.$domain", "pentad-1.$domain", "pentad-2.$domain"];
        assert_eq!(shipped_join("statefulset.yaml", "--join ", pods, &addresses), join);
        Self { sandbox: Sandbox::new(), addresses, join, processes: Default::default() }
    }

    fn start(&mut self, node: usize) {
        let log = File::options().create(true).append(true).open(self.sandbox.path(format!("{node}.log")));
        let mut command = self.sandbox.pentad_on(&format!("n{node}"), &["serve", "--insecure"]);
        command.args(["--listen", &self.addresses[node], "--join", &self.join]);
        command.stdout(Stdio::null()).stderr(log.unwrap());
        self.processes[node] = Some(Process::spawn(&mut command).unwrap());
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.sandbox.path(format!("{node}.log"))).unwrap_or_default()
    }

    /// Restarts the nodes that end, until `holds` is true.
    fn run_until(&mut self, expected: &str, holds: impl Fn(&Self) -> bool) {
        until(expected, || {
            for node in 0..3 {
                let Some(process) = &mut self.processes[node] else { continue };
                let Some(status) = process.try_wait().unwrap() else { continue };
                assert_ne!(status.code(), Some(USAGE), "{}", self.log(node));
                self.start(node);
            }
            if holds(self) { Ok(()) } else { Err([0, 1, 2].map(|node| self.log(node)).join("\n")) }
        });
    }

    /// The status of a node; `Null` if it does not answer.
    fn status(&self, node: usize) -> Value {
        let output = pentad_at(&self.addresses[node], &["--json", "cluster", "status"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn do_all_vote(&self) -> bool {
        (0..3).all(|node| matches!(self.status(node)["role"].as_str(), Some("leader" | "follower")))
    }

    fn succeeds(&self, endpoints: &str, arguments: &[&str]) -> bool {
        pentad_at(endpoints, arguments).status.success()
    }
}

/// The first node had no `join`. After the loss of its disk and its removal, it founded an empty cluster.
#[test]
fn f45_the_shipped_settings_survive_any_first_start_and_the_loss_of_each_disk() {
    for (lost, order) in [[2, 0, 1], [0, 1, 2], [1, 2, 0]].into_iter().enumerate() {
        let mut supervisor = Supervisor::new();
        for node in &order[..2] {
            supervisor.start(*node);
        }
        supervisor.run_until("two nodes wait for the third", |it| {
            order[..2].iter().all(|node| it.log(*node).contains("cannot join the cluster yet"))
        });
        assert!(order[..2].iter().all(|node| supervisor.status(*node)["cluster"].is_null()));
        supervisor.start(order[2]);
        supervisor.run_until("all vote", Supervisor::do_all_vote);
        supervisor.run_until("a put succeeds", |it| it.succeeds(&it.join, &["put", "kept", "yes"]));
        let before = until("the node answers", || Some(supervisor.status(lost)).filter(Value::is_object));

        supervisor.processes[lost].as_mut().unwrap().kill();
        fs::remove_dir_all(supervisor.sandbox.path(format!("n{lost}"))).unwrap();
        let advice = format!("cluster remove {}", before["id"]);
        supervisor.run_until("the empty node names its remedy", |it| it.log(lost).contains(&advice));
        let other = supervisor.addresses[(lost + 1) % 3].clone();
        let removal = ["cluster", "remove", &before["id"].to_string()];
        supervisor.run_until("the node is replaced", |it| {
            // A removal whose answer is lost fails the next time.
            it.succeeds(&other, &removal) || it.status(lost)["id"] == 4
        });
        supervisor.run_until("all vote again", Supervisor::do_all_vote);
        let after = until("the node answers", || Some(supervisor.status(lost)).filter(Value::is_object));
        assert_eq!(after["cluster"], before["cluster"]);
        supervisor.run_until("it has the data", |it| it.succeeds(&it.addresses[lost], &["get", "kept"]));
    }
}

/// The node ignored `--join`, and went on as a second cluster.
#[test]
fn f45_a_node_refuses_to_start_if_its_join_reaches_another_cluster() {
    let mut cluster = Processes::three();
    let mut stray = Processes::new();
    stray.add(&["--new-cluster"]);

    // A member of a larger cluster outvotes the stray node.
    let join = format!("{},{}", stray.endpoints(), cluster.endpoints());
    cluster.nodes[2].end();
    cluster.nodes[2].start(&["--join", &join]);
    until("all vote", || cluster.voters() == 3);

    stray.nodes[0].end();
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["serve", "--insecure", "--listen", &stray.endpoints(), "--join", &join]);
    let ran = Ran::from(command.arg("--store").arg(stray.nodes[0].store()).output().unwrap());
    assert!(ran.code != 0 && ran.code != USAGE, "{}", ran.all());
    assert!(ran.errors.contains("--join reaches another cluster"), "{}", ran.errors);
    assert!(ran.errors.contains("start with an empty directory"), "{}", ran.errors);
}

#[test]
fn f45_a_lone_founder_ends_when_its_silent_join_answers_for_another_cluster() {
    let mut cluster = Processes::new();
    cluster.add(&["--new-cluster"]);
    cluster.nodes[0].end();
    let mut stray = Processes::new();
    stray.add(&["--new-cluster"]);
    stray.nodes[0].end();
    stray.nodes[0].start(&["--join", &cluster.endpoints()]);

    cluster.nodes[0].start(&[]);
    until("the stray node ends", || stray.nodes[0].log().contains("--join reaches another cluster"));
    until("it answers no more", || !stray.pentad(&["cluster", "status"]).status.success());
    assert!(cluster.pentad(&["put", "a", "1"]).status.success());
}
