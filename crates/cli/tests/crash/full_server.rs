//! A server on a full disk reports it in every place, and the recipe of the manual empties the disk.

use std::env;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use pentad_testkit::{Process, free_address, until};

use crate::disk::{ELSEWHERE, file_system, on_a_small_disk};
use crate::full_node::fill_up;
use crate::support::Sandbox;

const MANUAL: &str = include_str!("../../../../docs/operations/recovery.md");
const STORE: &str = "data.pentad";

/// A full served directory logged nothing, and its page said that the cluster accepts writes.
#[test]
fn f36_a_full_directory_says_so_and_the_recipe_empties_it() {
    on_a_small_disk("full_server::directory", "full_server::fill_a_directory");
}

/// etcd's alarms and health did not know of a full disk.
#[test]
fn f36_a_full_node_says_so_and_the_recipe_empties_it() {
    on_a_small_disk("full_server::node", "full_server::fill_a_node");
}

/// After a start on a full disk the node has no ballast. Its snapshot kept the inputs of a compaction, and the next
/// snapshot found no space.
#[test]
fn f36_a_node_that_starts_without_a_free_block_is_emptied() {
    on_a_small_disk("full_server::start", "full_server::start_a_full_node");
}

/// The status said only that the bucket had no writer.
#[test]
#[cfg(feature = "object")]
fn f36_the_server_of_a_full_bucket_names_the_cause() {
    on_a_small_disk("full_server::bucket", "full_server::fill_a_bucket");
}

struct Server {
    sandbox: Sandbox,
    process: Process,
    address: String,
    http: String,
    etcd: String,
    log: PathBuf,
}

/// Sends a request, and returns the whole response.
fn request(address: &str, method_and_path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let headers = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
    write!(stream, "{method_and_path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

impl Server {
    fn start(elsewhere: PathBuf, store: &str, options: &[&str]) -> Self {
        Self::start_in(Sandbox::new(), elsewhere, store, options)
    }

    fn start_in(sandbox: Sandbox, elsewhere: PathBuf, store: &str, options: &[&str]) -> Self {
        let (http, etcd, log) = (free_address(), free_address(), elsewhere.join("log"));
        let mut serve = sandbox.pentad_on(store, &["serve", "--listen", "127.0.0.1:0", "--insecure"]);
        if store == STORE {
            // A bucket has no etcd port.
            serve.args(["--etcd", &etcd]);
        }
        serve.args(["--http", &http]).args(options).stderr(File::create(&log).unwrap());
        let (process, address) = Process::serve(&mut serve);
        Self { sandbox, process, address, http, etcd, log }
    }

    fn ask(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.args(["--endpoints", &self.address]).args(arguments).stdin(Stdio::null()).output().unwrap()
    }

    /// Imports rows below a prefix, and returns whether all of them fit.
    fn import(&self, prefix: &str, rows: usize) -> bool {
        let path = self.log.with_file_name("rows.tsv");
        let value = "v".repeat(50_000);
        fs::write(&path, String::from_iter((0..rows).map(|row| format!("{prefix}{row}\t{value}\n"))))
            .unwrap();
        self.ask(&["import", "--no-header", "--batch", "4", path.to_str().unwrap()]).status.success()
    }

    /// Whether each status reports a full disk.
    fn statuses(&self) -> [bool; 5] {
        let members = String::from_utf8(self.ask(&["cluster", "members"]).stdout).unwrap();
        [
            members.contains("accepts no writes: the disk"),
            request(&self.http, "GET /", "").contains("accepts no writes.</strong> The disk"),
            request(&self.http, "GET /metrics", "").contains("\npentad_accepts_writes 0\n"),
            request(&self.etcd, "GET /health", "").contains("ALARM NOSPACE"),
            request(&self.etcd, "POST /v3/maintenance/alarm", "{}").contains(r#""alarm":"NOSPACE""#),
        ]
    }

    /// The early warning about a filling disk does not count.
    fn has_logged_a_full_disk(&self) -> bool {
        let log = fs::read_to_string(&self.log).unwrap();
        log.lines().any(|line| line.contains("are refused") && !line.contains("filling up"))
    }

    /// The value of a metric without labels.
    fn metric(&self, name: &str) -> u64 {
        let metrics = request(&self.http, "GET /metrics", "");
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no metric {name}")).parse().unwrap()
    }

    /// The oldest rows stay, so compaction has to get past them.
    fn fill(&self) {
        // A node wants an eighth of its disk free, and Btrfs counts its metadata into that size. So it needs a larger delete.
        assert!(self.import("wanted/", if file_system() == "btrfs" { 60 } else { 300 }));
        assert_eq!(self.statuses(), [false; 5]);
        // The smallest Btrfs can hold the first 50 MB.
        assert!(!self.import("logs/0/", 1_000) || !self.import("logs/more/", 1_000));
        let mut round = 0;
        until("every status reports the full disk", || {
            // A node frees its Raft log, and then has space for some more.
            round += 1;
            self.import(&format!("logs/{round}/"), 100);
            let statuses = self.statuses();
            let free = self.metric("pentad_disk_free_bytes");
            let is_reported = statuses == [true; 5] && self.has_logged_a_full_disk();
            is_reported.ok_or(format!("{statuses:?} with {free} free bytes"))
        });
        assert!(request(&self.etcd, "GET /health?exclude=NOSPACE", "").starts_with("HTTP/1.1 200"));
        assert!(request(&self.http, "GET /readyz", "").starts_with("HTTP/1.1 200"), "deletes must reach it");
    }

    /// `place` replaces the place in the commands.
    fn follow_the_recipe(&self, place: &str) {
        let section = MANUAL.split_once("## A full disk").unwrap().1;
        let recipe = section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0;
        for line in recipe.replace("--store data.pentad", place).lines() {
            let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
            command.current_dir(self.sandbox.path("")).args(line.strip_prefix("pentad ").unwrap().split(' '));
            let output = command.output().unwrap();
            assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        }
        until("no status reports a full disk", || self.statuses() == [false; 5]);
        until("the log reports free space", || {
            fs::read_to_string(&self.log).unwrap().contains("puts are accepted")
        });
        assert!(self.import("new/", 50));
        assert_eq!(self.ask(&["get", "wanted/0"]).stdout.trim_ascii().len(), 50_000);
    }
}

/// The part of [`f36_a_full_directory_says_so_and_the_recipe_empties_it`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn fill_a_directory() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let server = Server::start(elsewhere.into(), STORE, &["--standalone"]);
    server.fill();
    server.follow_the_recipe("--store data.pentad");
    assert!(request(&server.http, "GET /", "").contains("data.pentad accepts writes."));
    // The alert for a filling disk compares these.
    assert!(server.metric("pentad_disk_free_bytes") > server.metric("pentad_disk_kept_bytes"));
    println!("\nfinished: a full directory said so, and was emptied");
}

/// The part of [`f36_a_full_node_says_so_and_the_recipe_empties_it`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn fill_a_node() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let server = Server::start(elsewhere.into(), STORE, &[]);
    server.fill();
    server.follow_the_recipe(&format!("--endpoints {}", server.address));
    println!("\nfinished: a full node said so, and was emptied");
}

/// The part of [`f36_the_server_of_a_full_bucket_names_the_cause`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
#[cfg(feature = "object")]
fn fill_a_bucket() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let url = format!("file://{}", env::temp_dir().join("bucket").display());
    let server = Server::start(elsewhere.into(), &url, &[]);
    until("it is the writer", || server.ask(&["put", "first", "1"]).status.success());
    let filler = fill_up(&server.sandbox);
    assert!(!server.ask(&["put", "second", "2"]).status.success());
    let members = String::from_utf8(server.ask(&["cluster", "members"]).stdout).unwrap();
    assert!(members.contains("accepts no writes") && members.contains("No space left"), "{members}");
    assert!(request(&server.http, "GET /", "").contains(&format!("The bucket {url} accepts no writes.")));
    assert!(request(&server.http, "GET /metrics", "").contains("\npentad_accepts_writes 0\n"));
    fs::remove_file(filler).unwrap();
    until("it is the writer again", || {
        request(&server.http, "GET /", "").contains(&format!("The bucket {url} accepts writes."))
    });
    println!("\nfinished: the server of a full bucket said so");
}

/// The part of [`f36_a_node_that_starts_without_a_free_block_is_emptied`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn start_a_full_node() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let server = Server::start(elsewhere.clone().into(), STORE, &[]);
    server.fill();
    let Server { sandbox, mut process, .. } = server;
    process.kill();
    fill_up(&sandbox);
    let server = Server::start_in(sandbox, elsewhere.into(), STORE, &[]);
    until("the log reports the full disk", || server.has_logged_a_full_disk());
    server.follow_the_recipe(&format!("--endpoints {}", server.address));
    let [free, kept] = ["free", "kept"].map(|name| server.metric(&format!("pentad_disk_{name}_bytes")) >> 10);
    println!("\nfinished: a node started on a full disk, and has {free} KiB free, of which it keeps {kept}");
}
