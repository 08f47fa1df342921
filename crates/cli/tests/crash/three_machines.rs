//! Three machines, operated as `docs/operations/security.md` describes: certificates and tokens, then the loss of one
//! machine, of two, and of all three.
//!
//! Each machine is a network namespace with an address of its own, connected by a bridge. The visible test
//! starts this binary again in a namespace in which it may create these.

use std::env;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;

use pentad_testkit::{Process, skip, until};

const NAME: &str = "three_machines";
/// Set in the part that runs in the namespace.
const INSIDE: &str = "PENTAD_CRASH_THREE_MACHINES";
/// Ways to a namespace with its own network: without privileges, or as root where that is not allowed.
const NAMESPACES: &[&[&str]] = &[&["--user", "--map-root-user", "--net"], &["--net"]];
/// Checks that `ip` can do what the test needs.
const TRIAL: &str = "ip link add br0 type bridge && ip link add one type veth peer name other";
const ENDPOINTS: &str = "10.0.0.1:7420,10.0.0.2:7420,10.0.0.3:7420";

#[test]
fn f21_f23_f25_one_machine_is_lost_then_two_then_all_and_everything_comes_back() {
    let mut why = String::new();
    for namespace in NAMESPACES {
        let trial = Command::new("unshare").args(*namespace).args(["sh", "-c", TRIAL]).output();
        match trial {
            Ok(output) if output.status.success() => return operate_in(namespace),
            Ok(output) => why.push_str(&String::from_utf8_lossy(&output.stderr)),
            Err(error) => why = format!("unshare cannot be started: {error}"),
        }
    }
    skip(NAME, &format!("no network can be built in a namespace here: {why}"));
}

fn operate_in(namespace: &[&str]) {
    let this = env::current_exe().unwrap();
    let arguments = ["three_machines::operate", "--exact", "--ignored", "--nocapture", "--test-threads=1"];
    let output = Command::new("unshare")
        .args(namespace)
        .arg(this)
        .args(arguments)
        .env(INSIDE, "1")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains("finished"), "{}: {said}", output.status);
    println!("\n{NAME}: {}", said.lines().find(|line| line.starts_with("finished")).unwrap());
}

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {said}");
}

/// A machine: a network namespace, kept by a sleeping process, with its files and its node.
struct Machine {
    number: usize,
    holder: Process,
    files: PathBuf,
    node: Option<Process>,
}

impl Machine {
    fn new(number: usize, place: &Path) -> Self {
        let holder = Process::spawn(Command::new("unshare").args(["--net", "sleep", "1000"])).unwrap();
        let files = place.join(format!("machine{number}"));
        fs::create_dir(&files).unwrap();
        let machine = Self { number, holder, files, node: None };
        let (cable, process) = (format!("cable{number}"), machine.holder.id().to_string());
        run("ip", &["link", "add", &cable, "type", "veth", "peer", "name", &format!("plug{number}")]);
        run("ip", &["link", "set", &cable, "master", "br0", "up"]);
        // The process is in its own namespace once `unshare` has become `sleep`.
        let name = Path::new("/proc").join(&process).join("comm");
        until("the machine's namespace", || fs::read_to_string(&name).unwrap() == "sleep\n");
        run("ip", &["link", "set", &format!("plug{number}"), "netns", &process]);
        let address = format!(
            "ip addr add 10.0.0.{number}/24 dev plug{number} && ip link set plug{number} up && ip link set lo up"
        );
        assert!(machine.on_it("sh", &["-c", &address]).status().unwrap().success());
        machine
    }

    /// A command that runs on this machine.
    fn on_it(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.holder.id())).arg(program).args(arguments);
        command.current_dir(&self.files).stdin(Stdio::null());
        command
    }

    fn pentad(&self, arguments: &[&str]) -> Command {
        self.on_it(env!("CARGO_BIN_EXE_pentad"), arguments)
    }

    /// Starts the node with the options from the manual.
    fn start(&mut self, join: Option<usize>) {
        let (advertise, http) =
            (format!("10.0.0.{}:7420", self.number), format!("10.0.0.{}:7520", self.number));
        let join = join.map(|number| format!("10.0.0.{number}:7420"));
        let mut serve = vec!["--store", "data", "--certs", "certs", "serve", "--listen", "0.0.0.0:7420"];
        serve.extend(["--advertise", &advertise, "--http", &http]);
        serve.extend(join.iter().flat_map(|join| ["--join", join]));
        let log = fs::File::options().create(true).append(true).open(self.files.join("log")).unwrap();
        let node = Process::spawn(self.pentad(&serve).stdout(Stdio::null()).stderr(log)).unwrap();
        self.node = Some(node);
    }

    /// Cuts the power of the machine.
    fn stop(&mut self) {
        self.node = None;
    }

    /// Cuts the power and destroys the disk.
    fn lose(&mut self) {
        self.stop();
        fs::remove_dir_all(self.files.join("data")).unwrap();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(self.files.join("log")).unwrap_or_default();
            eprintln!("machine {}:\n{log}", self.number);
        }
    }
}

/// The operator's own machine, with the CA certificate and a token.
struct Operator {
    place: PathBuf,
}

impl Operator {
    fn pentad(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.args(arguments).current_dir(&self.place).stdin(Stdio::null());
        command.env("PENTAD_CERTS", "client").env("PENTAD_TOKEN_FILE", "ops.token");
        command.output().unwrap()
    }

    fn done(&self, arguments: &[&str]) -> String {
        let output = self.pentad(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "pentad {arguments:?}: {said}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn cluster(&self, arguments: &[&str]) -> String {
        self.done(&[&["--endpoints", ENDPOINTS], arguments].concat())
    }

    fn wait_for_voters(&self, count: usize) {
        let members = ["--endpoints", ENDPOINTS, "--json", "cluster", "members"];
        until(&format!("a cluster of {count} voters"), || {
            let output = self.pentad(&members);
            let text = String::from_utf8_lossy(&output.stdout);
            let voters =
                text.matches("\"role\":\"leader\"").count() + text.matches("\"role\":\"follower\"").count();
            output.status.success() && voters == count && !text.contains("\"reachable\":false")
        });
    }

    /// Gets a page over HTTP, like a browser or Prometheus.
    fn http(machine: usize, path: &str) -> String {
        let mut connection = TcpStream::connect(format!("10.0.0.{machine}:7520")).unwrap();
        write!(connection, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        answer
    }
}

/// Not a test by itself, but the part that runs in the namespace.
#[test]
#[ignore = "started in a namespace of its own"]
fn operate() {
    if env::var_os(INSIDE).is_none() {
        return;
    }
    let place = tempfile::tempdir().unwrap();
    let operator = Operator { place: place.path().to_owned() };
    run("ip", &["link", "add", "br0", "type", "bridge"]);
    run("ip", &["addr", "add", "10.0.0.254/24", "dev", "br0"]);
    run("ip", &["link", "set", "br0", "up"]);
    let mut machines: Vec<_> = (1..=3).map(|number| Machine::new(number, place.path())).collect();

    // Section "Encryption and access".
    operator.done(&["certs", "ca", "ca"]);
    for number in 1..=3 {
        let (out, host) = (format!("machine{number}/certs"), format!("10.0.0.{number}"));
        operator.done(&["certs", "node", "--ca", "ca", "--out", &out, &host]);
    }
    machines[0].start(None);
    machines[1].start(Some(1));
    machines[2].start(Some(1));
    let token = [
        "--certs",
        "certs",
        "--endpoints",
        "127.0.0.1:7420",
        "token",
        "create",
        "--name",
        "ops",
        "--scope",
        "admin",
    ];
    until("the first token", || {
        let output = machines[0].pentad(&token).output().unwrap();
        output.status.success() && fs::write(place.path().join("ops.token"), &output.stdout).is_ok()
    });
    fs::create_dir(place.path().join("client")).unwrap();
    fs::copy(place.path().join("ca/ca.crt"), place.path().join("client/ca.crt")).unwrap();
    operator.wait_for_voters(3);
    operator.cluster(&["put", "first", "1"]);
    operator.cluster(&["--namespace", "shop", "put", "tea", "green"]);

    // Section "Watching a cluster".
    assert!(Operator::http(2, "/readyz").starts_with("HTTP/1.1 200"));
    assert!(Operator::http(2, "/metrics").contains("pentad_accepts_writes 1"));
    assert!(Operator::http(2, "/").contains("10.0.0.3:7420"));

    // Recovery from the loss of one machine.
    machines[0].lose();
    operator.cluster(&["put", "second", "2"]);
    operator.cluster(&["cluster", "remove", "1"]);
    machines[0].start(Some(2));
    operator.wait_for_voters(3);
    operator.cluster(&["backup", "backups"]);
    operator.cluster(&["put", "third", "3"]);
    // The surviving machine must have the last write before the others go.
    until("the last write on machine 3", || {
        let get = ["--endpoints", "10.0.0.3:7420", "get", "third", "--consistency", "eventual"];
        operator.pentad(&get).stdout == b"3"
    });

    // Recovery from the loss of a majority.
    machines[0].lose();
    machines[1].lose();
    assert!(!operator.pentad(&["--endpoints", ENDPOINTS, "put", "fourth", "4"]).status.success());
    machines[2].stop();
    let recover = ["--store", "data", "cluster", "recover"];
    let unconfirmed = machines[2].pentad(&recover).output().unwrap();
    assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
    assert!(
        String::from_utf8_lossy(&unconfirmed.stderr).contains("Before you pass --yes"),
        "{unconfirmed:?}"
    );
    let recover = [&recover[..], &["--yes"]].concat();
    assert!(machines[2].pentad(&recover).stdout(Stdio::null()).status().unwrap().success());
    machines[2].start(None);
    until("the recovered node", || {
        operator.pentad(&["--endpoints", "10.0.0.3:7420", "get", "third"]).stdout == b"3"
    });
    machines[0].start(Some(3));
    machines[1].start(Some(3));
    operator.wait_for_voters(3);
    assert_eq!(operator.cluster(&["get", "second"]), "2");

    // Recovery from the loss of all machines, from the backup.
    machines.iter_mut().for_each(Machine::lose);
    let backups = place.path().join("backups");
    let restore = ["--store", "data", "restore", backups.to_str().unwrap(), "--cluster"];
    assert!(machines[0].pentad(&restore).stdout(Stdio::null()).status().unwrap().success());
    machines[0].start(None);
    machines[1].start(Some(1));
    machines[2].start(Some(1));
    operator.wait_for_voters(3);
    assert_eq!(operator.cluster(&["--namespace", "shop", "get", "tea"]), "green");
    assert_eq!(operator.cluster(&["scan"]), "first\t1\nsecond\t2\n");
    println!("\nfinished: one machine, two and all were lost, and everything came back");
}
