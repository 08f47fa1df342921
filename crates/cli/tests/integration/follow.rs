//! F37: `backup --follow` beside servers, `restore --at`, and etcd's watchers after a restore.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use futures_util::{StreamExt as _, stream};
use pentad_etcd::wire::watch_request::RequestUnion;
use pentad_etcd::wire::{self as etcd, kv_client::KvClient, watch_client::WatchClient};
use pentad_testkit::{Process, free_address, until};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::run::Ran;
use crate::support::Sandbox;

/// A running `backup --follow`, with its output in files.
pub(crate) struct Follower {
    process: Process,
    files: TempDir,
}

impl Follower {
    /// Adds a short interval to the command.
    pub(crate) fn start(mut command: Command) -> Self {
        let files = tempfile::tempdir().unwrap();
        let file = |name| File::create(files.path().join(name)).unwrap();
        command.args(["--interval", "50ms", "--json"]).stdout(file("output")).stderr(file("errors"));
        Self { process: Process::spawn(&mut command).unwrap(), files }
    }

    pub(crate) fn errors(&self) -> String {
        fs::read_to_string(self.files.path().join("errors")).unwrap()
    }

    /// The reports so far. The last line may be unfinished.
    pub(crate) fn rounds(&self) -> Vec<Value> {
        let output = fs::read_to_string(self.files.path().join("output")).unwrap();
        output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    pub(crate) fn wait_for(&self, sequence: u64) {
        until("the backup has the commit", || {
            let has_it = self.rounds().iter().any(|round| round["sequence"].as_u64() >= Some(sequence));
            if has_it { Ok(()) } else { Err(self.errors()) }
        });
    }

    /// Waits until several intervals pass without a round, and returns the number of rounds so far.
    pub(crate) fn wait_until_idle(&self) -> usize {
        until("the follower is idle", || {
            let rounds = self.rounds().len();
            std::thread::sleep(std::time::Duration::from_millis(400));
            (self.rounds().len() == rounds).then_some(rounds)
        })
    }

    /// Ends the command with a signal, which it must take for a success.
    fn stop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        assert!(self.process.wait().unwrap().success(), "{}", self.errors());
    }
}

pub(crate) fn run(sandbox: &Sandbox, store: &str, line: &str) -> Ran {
    sandbox.pentad_on(store, &Vec::from_iter(line.split(' '))).output().unwrap().into()
}

pub(crate) fn done(sandbox: &Sandbox, store: &str, line: &str) -> Ran {
    let ran = run(sandbox, store, line);
    assert_eq!(ran.code, 0, "{store}: {line}: {}", ran.errors);
    ran
}

/// Returns the server and its URL.
pub(crate) fn serve(sandbox: &Sandbox, store: &str, more: &[&str]) -> (Process, String) {
    let mut command = sandbox.pentad_on(store, &["serve", "--insecure", "--listen", "127.0.0.1:0"]);
    let (process, address) = Process::serve(command.args(more).stderr(Stdio::null()));
    (process, format!("pentad://{address}"))
}

pub(crate) fn sequence(sandbox: &Sandbox, store: &str) -> u64 {
    done(sandbox, store, "stats --json").json()[0]["sequence"].as_u64().unwrap()
}

/// A node keeps long values in the files of its Raft log, which grow between the rounds. Each round once made
/// the server write a sync marker, which caused the next round.
#[test]
fn f37_a_backup_follows_a_server_and_a_cluster_through_compactions() {
    for mode in ["--standalone", "--new-cluster"] {
        let sandbox = Sandbox::new();
        let (_server, url) = serve(&sandbox, "served", &[mode]);
        done(&sandbox, &url, "put first 1");
        let mut follower = Follower::start(sandbox.pentad_on(&url, &["backup", "backups", "--follow"]));
        follower.wait_for(1);
        let mut states = Vec::new();
        for step in 0..5 {
            let value = step.to_string().repeat(20_000);
            done(&sandbox, &url, &format!("put long {value}"));
            let written = sequence(&sandbox, &url);
            states.push((written, value));
            if step % 2 == 0 {
                follower.wait_for(written);
            } else {
                done(&sandbox, &url, "del long");
                done(&sandbox, &url, "compact --prune");
            }
        }
        follower.wait_until_idle();
        done(&sandbox, &url, "put last 1");
        follower.stop();
        assert_eq!(follower.errors(), "", "{mode}");
        let listed = done(&sandbox, "unused", "backups backups --json").json();
        assert_eq!((listed.len(), &listed[0]["sequence"]), (1, &sequence(&sandbox, &url).into()), "{mode}");
        for (written, value) in &states {
            let store = format!("at-{written}");
            done(&sandbox, &store, &format!("restore backups --at {written}"));
            assert!(done(&sandbox, &store, "get long").text() == value, "{mode}: {written}");
        }
        done(&sandbox, "n1", &format!("restore backups --cluster --at {}", states[1].0));
        let (_node, url) = serve(&sandbox, "n1", &[]);
        assert_eq!(done(&sandbox, &url, "incr first").text(), "2\n");
        assert!(done(&sandbox, &url, "get long").text() == states[1].1, "{mode}");
    }
}

#[test]
fn f37_a_follower_reports_a_failing_target_catches_up_and_removes_old_backups() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    sandbox.done(&["backup", "backups"]);
    let follower = Follower::start(sandbox.pentad(&["backup", "backups", "--follow", "--keep-for", "1ms"]));
    follower.wait_for(1);
    until("the single backup is gone", || !sandbox.path("backups/00000001.backup").exists());
    // In one step, because the follower would replace a missing target with a new directory.
    let (target, file) = (sandbox.path("backups"), sandbox.path("file"));
    let swap = || renameat_with(CWD, &target, CWD, &file, RenameFlags::EXCHANGE).unwrap();
    fs::write(&file, "").unwrap();
    swap();
    sandbox.done(&["put", "a", "2"]);
    let compacted = sandbox.run(&["compact", "--prune"]);
    assert!(compacted.code == 3 && compacted.errors.contains("deleted values remain"), "{compacted:?}");
    assert!(compacted.text().contains("a continuous backup keeps the log"), "{}", compacted.all());
    until("the lag is reported", || follower.errors().contains("the backup ends with commit 1, and is "));
    // A failing backup once printed no JSON, and so looked like an idle store.
    let failed = follower.rounds().into_iter().find(|round| round["error"].is_string()).unwrap();
    assert!(failed["last_sequence"] == 1 && failed["lag_seconds"].as_f64() > Some(0.0), "{failed}");
    swap();
    follower.wait_for(2);
    assert!(!follower.errors().contains("gap"), "{}", follower.errors());
    done(&sandbox, "new", "restore backups");
    assert_eq!(done(&sandbox, "new", "get a").text(), "2");
}

#[test]
fn f37_wrong_points_and_places_are_refused() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    sandbox.done(&["put", "a", "2"]);
    sandbox.done(&["backup", "backups"]);
    done(&sandbox, "same", "restore backups --at 2");
    for (store, line, words) in [
        ("new", "restore backups --at 1", "has the state after commit 1; `pentad backups backups` shows"),
        ("new", "restore backups --at 3 --number 1", "lacks the state after commit 3"),
        ("new", "restore backups --at 2020-01-01T00:00:00Z", "has the state at that time"),
        ("new", "restore backups --at 2020-01-01T00:00:00", "a time in UTC"),
        ("new", "backup other --follow", "new"),
        ("store", "backup store/inside --follow", "inside the store"),
        ("store", "backup same --follow", "it is a store"),
        ("store", "backup backups --follow --interval 2h", "from 10ms to 30m"),
    ] {
        let ran = run(&sandbox, store, line);
        assert!(ran.code == 2 && ran.errors.contains(words), "{line}: {}", ran.all());
        assert!(!sandbox.path("new").exists());
    }
}

fn connect(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

/// Returns the revision of the put.
async fn put(address: &str) -> i64 {
    let request = etcd::PutRequest { key: "key".into(), ..Default::default() };
    KvClient::new(connect(address)).put(request).await.unwrap().into_inner().header.unwrap().revision
}

/// The first response after the creation of a watch.
async fn watch(address: &str, start_revision: i64) -> etcd::WatchResponse {
    let create = etcd::WatchCreateRequest { key: "key".into(), start_revision, ..Default::default() };
    let request = etcd::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([request]).chain(stream::pending());
    let responses = WatchClient::new(connect(address)).watch(requests).await.unwrap().into_inner();
    let mut responses = responses.skip(1);
    tokio::time::timeout(pentad_testkit::PATIENCE, responses.next()).await.unwrap().unwrap().unwrap()
}

/// A restored store used its lost revisions again. A watch that resumed after them skipped new writes in silence,
/// even once the store had passed the lost revisions.
#[tokio::test]
async fn f37_an_etcd_watch_from_before_a_restore_is_cancelled() {
    let sandbox = Sandbox::new();
    let [old, first, second] = [(); 3].map(|()| free_address());
    let (_lost, url) = serve(&sandbox, "lost", &["--standalone", "--etcd", &old]);
    assert_eq!(put(&old).await, 2);
    done(&sandbox, &url, "backup backups");
    let seen = put(&old).await;

    done(&sandbox, "n1", "restore backups --cluster");
    let (_first, url) = serve(&sandbox, "n1", &["--etcd", &first]);
    let (_second, joined) = serve(&sandbox, "n2", &["--etcd", &second, "--join", &url["pentad://".len()..]]);
    let new = [put(&first).await, put(&first).await, put(&first).await];
    until("the second node has the store", || run(&sandbox, &joined, "get key").code == 0);
    for address in [&first, &second] {
        let cancelled = watch(address, seen + 1).await;
        assert!(cancelled.canceled && cancelled.compact_revision > seen, "{cancelled:?}");
        let mut kv = KvClient::new(connect(address));
        let get = |revision| etcd::RangeRequest { key: "key".into(), revision, ..Default::default() };
        assert!(kv.range(get(seen)).await.unwrap_err().message().contains("compacted"));
        assert_eq!(kv.range(get(0)).await.unwrap().into_inner().kvs[0].mod_revision, new[2]);
    }
    assert_eq!(watch(&first, new[1]).await.events[0].kv.as_ref().unwrap().mod_revision, new[1]);
}

/// The message called it a gap, and said that the store had lost its log.
#[test]
fn f38_a_follower_reports_a_rollback_as_such() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    pentad_testkit::copy_tree(&sandbox.path("store"), &sandbox.path("older"));
    sandbox.done(&["put", "a", "2"]);
    sandbox.done(&["put", "a", "3"]);
    let mut follower = Follower::start(sandbox.pentad(&["backup", "backups", "--follow"]));
    follower.wait_for(3);
    follower.stop();
    let follower = Follower::start(sandbox.pentad_on("older", &["backup", "backups", "--follow"]));
    follower.wait_for(1);
    let errors = follower.errors();
    assert!(errors.contains("rollback: backup 1 ends with commit 3") && !errors.contains("gap"), "{errors}");
}

/// The node logged the stop of an idle follower as an interrupted backup.
#[test]
fn f37_the_clean_stop_of_a_follower_causes_no_warning() {
    let sandbox = Sandbox::new();
    let cluster = crate::cluster::processes::Processes::three();
    let url = format!("pentad://{}", cluster.endpoints());
    let command = sandbox.pentad_on(&url, &["backup", "backups", "--follow"]);
    done(&sandbox, &url, "put a 1");
    let mut follower = Follower::start(command);
    follower.wait_for(1);
    follower.wait_until_idle();
    follower.stop();
    assert_eq!(follower.errors(), "");
    for node in &cluster.nodes {
        assert!(!node.log().contains("interrupted"), "{}", node.log());
    }
}
