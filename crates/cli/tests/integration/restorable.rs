//! F38: the verbs that verify and remove backups, the places and times of a restore, and the backup of `serve`.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use pentad_testkit::{Process, free_address, until};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};

use crate::follow::{Follower, done, run, sequence, serve};
use crate::support::Sandbox;

/// Only a restore could tell whether a backup was sound, and no verb removed one.
#[test]
fn f38_backups_are_verified_and_removed() {
    let sandbox = Sandbox::new();
    for line in ["put a 1", "backup backups", "put a 2", "backup backups", "backups backups --verify"] {
        done(&sandbox, "store", line);
    }
    sandbox.write("backups/00000001.backup", "damaged");
    let verified = run(&sandbox, "store", "backups backups --verify");
    assert!(verified.code == 3 && verified.text().starts_with("backup 1: damaged"), "{}", verified.all());
    done(&sandbox, "store", "backups backups --verify --number 2");
    assert_eq!(run(&sandbox, "store", "backups backups --remove 2,7").code, 2);
    done(&sandbox, "store", "backups backups --remove 1");
    assert_eq!(done(&sandbox, "store", "backups backups --verify").text(), "backup 2: sound\n");
}

/// `--at` took only times that end in a capital Z. A restore refused the empty volume of a new machine.
#[test]
fn f38_a_restore_takes_every_form_of_a_time_and_an_empty_volume() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    let follower = Follower::start(sandbox.pentad(&["backup", "backups", "--follow"]));
    follower.wait_for(1);
    let time = humantime::parse_rfc3339(follower.rounds()[0]["last_time"].as_str().unwrap()).unwrap();
    sandbox.done(&["put", "a", "2"]);
    follower.wait_for(2);
    let text = |time, zone| humantime::format_rfc3339_nanos(time).to_string().replace('Z', zone);
    let offset = Duration::from_secs(5 * 3_600 + 30 * 60);
    let times =
        [text(time, "000Z").to_lowercase(), text(time + offset, "+05:30"), text(time - offset, "-05:30")];
    for (number, time) in times.iter().enumerate() {
        let volume = format!("volume-{number}");
        fs::create_dir_all(sandbox.path(&volume).join("lost+found")).unwrap();
        let inode = || sandbox.path(&volume).metadata().unwrap().ino();
        let before = inode();
        let kind = if number == 0 { "--cluster" } else { "--json" };
        let early = run(&sandbox, &volume, &format!("restore backups --at 5d {kind}"));
        assert!(early.errors.contains("has the state at that time"), "{}", early.all());
        done(&sandbox, &volume, &format!("restore backups --at {time} {kind}"));
        assert_eq!(inode(), before);
        let (_server, url) = serve(&sandbox, &volume, &[]);
        assert_eq!(done(&sandbox, &url, "get a").text(), "1", "{time}");
    }
}

/// A server with a backup in `disk/backups`.
struct Served {
    process: Process,
    url: String,
    http: String,
}

impl Served {
    fn start(sandbox: &Sandbox, store: &str, more: &[&str]) -> Self {
        let http = free_address();
        let (process, url) =
            serve(sandbox, store, &[&["--http", &http, "--backup", "disk/backups"], more].concat());
        Self { process, url, http }
    }

    fn page(&self, path: &str) -> String {
        let mut connection = TcpStream::connect(&self.http).unwrap();
        write!(connection, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        io::read_to_string(connection).unwrap()
    }

    fn metric(&self, name: &str) -> Option<f64> {
        self.page("/metrics").lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }
}

fn wait_for_backup(sandbox: &Sandbox, url: &str) {
    let sequence = sequence(sandbox, url);
    until("the backup has the commit", || {
        let listed = run(sandbox, "unused", "backups disk/backups --json").json();
        listed.last().is_some_and(|backup| backup["sequence"].as_u64() >= Some(sequence))
    });
}

#[test]
fn f38_a_server_keeps_a_backup_and_shows_its_failures() {
    let sandbox = Sandbox::new();
    let refused =
        run(&sandbox, "store", "serve --standalone --insecure --listen 127.0.0.1:0 --backup disk/backups");
    assert!(refused.code == 3 && refused.errors.contains("--backup: cannot create"), "{}", refused.all());
    fs::create_dir(sandbox.path("disk")).unwrap();
    let served = Served::start(&sandbox, "store", &["--backup-interval", "50ms"]);
    done(&sandbox, &served.url, "put a 1");
    wait_for_backup(&sandbox, &served.url);
    assert_eq!(served.metric("pentad_backup_failures_total"), Some(0.0));

    fs::rename(sandbox.path("disk"), sandbox.path("unmounted")).unwrap();
    done(&sandbox, &served.url, "put a 2");
    until("the page shows the failure", || served.page("/").contains("The backup fails: "));
    until("the lag grows", || served.metric("pentad_backup_lag_seconds") > Some(0.5));
    assert!(served.metric("pentad_backup_failures_total") > Some(0.0));
    fs::rename(sandbox.path("unmounted"), sandbox.path("disk")).unwrap();
    until("the failure is over", || !served.page("/").contains("The backup fails"));
    done(&sandbox, "new", "restore disk/backups");
    assert_eq!(done(&sandbox, "new", "get a").text(), "2");
}

#[test]
fn f38_one_node_keeps_the_backup_and_another_takes_over() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("disk")).unwrap();
    let mut nodes = vec![Served::start(&sandbox, "n1", &["--new-cluster", "--backup-interval=100ms"])];
    let join = nodes[0].url.replace("pentad://", "--join=");
    nodes.extend(["n2", "n3"].map(|name| Served::start(&sandbox, name, &[&join, "--backup-interval=100ms"])));
    until("all nodes vote", || {
        run(&sandbox, &nodes[0].url, "cluster members").text().matches("follower").count() == 2
    });
    for value in ["1", "2"] {
        until("the write succeeds", || run(&sandbox, &nodes[0].url, &format!("put a {value}")).code == 0);
        wait_for_backup(&sandbox, &nodes[0].url);
        let active = until("exactly one node is active", || {
            let is_active = |at: &usize| nodes[*at].metric("pentad_backup_is_active") == Some(1.0);
            let active = Vec::from_iter((0..nodes.len()).filter(is_active));
            (active.len() == 1).then(|| active[0])
        });
        nodes.remove(active).process.kill();
        done(&sandbox, value, "restore disk/backups");
        assert_eq!(done(&sandbox, value, "get a").text(), value);
    }
}

/// A round that hung in its target kept the files of its node, which then never stopped. Nor did a server start.
#[test]
fn f38_a_server_stops_and_starts_while_its_target_hangs() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("disk")).unwrap();
    let mut node = Served::start(&sandbox, "node", &["--new-cluster", "--backup-interval=50ms"]);
    done(&sandbox, &node.url, "put a 1");
    wait_for_backup(&sandbox, &node.url);
    // The open of a pipe without a writer never returns.
    mkfifoat(CWD, sandbox.path("pipe"), Mode::RWXU).unwrap();
    fs::rename(sandbox.path("pipe"), sandbox.path("disk/backups/repository")).unwrap();
    done(&sandbox, &node.url, "put a 2");
    until("the lag grows", || node.metric("pentad_backup_lag_seconds") > Some(1.0));
    kill_process(Pid::from_child(&node.process), Signal::TERM).unwrap();

    let other = Served::start(&sandbox, "store", &["--standalone"]);
    assert!(other.metric("pentad_backup_lag_seconds") > Some(1.0));
    assert!(until("the node has stopped", || node.process.try_wait().unwrap()).success());
}
