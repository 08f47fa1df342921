//! Writes behind a leader that is paused, or only slow.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use pentad_engine::{ErrorKind, Options, WatchEvent, WatchFilter};
use pentad_testkit::until;
use rustix::process::{Pid, Signal, WaitOptions, waitpid};

use super::fixture::{small, stream, uses_linux};
use super::kills::Running;

/// Runs a test of this file as a process, until it calls [`wait_for_parent`].
fn start(name: &str, dir: &Path) -> Running {
    let mut command = pentad_testkit::this_program();
    command
        .args(["--exact", &format!("processes::paused::{name}"), "--ignored", "--nocapture"])
        .env("PENTAD_DIR", dir);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut leader = Running { child, history: dir.join("history") };
    until("the leader has opened", || leader.progress() > 0);
    leader
}

fn in_child(name: &str) -> std::path::PathBuf {
    Path::new(&std::env::var("PENTAD_DIR").unwrap()).join(name)
}

fn wait_for_parent() {
    std::fs::write(in_child("history"), "opened").unwrap();
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

fn pause(process: &Running) {
    process.signal(Signal::STOP);
    waitpid(Some(Pid::from_child(&process.child)), WaitOptions::UNTRACED).unwrap();
}

/// Pauses a leader between two runs of its background tasks.
fn pause_when_idle(leader: &Running, store: &Path) {
    until("the leader is paused without the lock", || {
        pause(leader);
        let directory = std::fs::File::open(store).unwrap();
        let is_idle = directory.try_lock().is_ok();
        directory.unlock().unwrap();
        if !is_idle {
            leader.signal(Signal::CONT);
        }
        is_idle
    });
}

/// Long enough for a file of its own.
static STREAMED: [u8; 20_000] = [7; 20_000];

#[test]
#[ignore = "the child process of the test below"]
fn idle_leader() {
    let store = small().shared(true).open(in_child("store")).unwrap();
    store.put("stream", stream(&store, &STREAMED)).unwrap();
    let (snapshot, watch) =
        (store.snapshot().unwrap(), store.watch(WatchFilter::key("count"), None).unwrap());
    let watcher = std::thread::spawn(move || {
        let mut previous = None;
        for event in watch.with_previous().take(4) {
            let WatchEvent::Commit(commit) = event.unwrap() else { panic!("no key expires") };
            assert_eq!(commit.changes[0].previous, previous);
            previous.clone_from(&commit.changes[0].value);
        }
    });
    wait_for_parent();
    // No call of this process makes it notice its successor.
    watcher.join().unwrap();
    assert!(store.get("stream").unwrap().is_none());
    assert_eq!(snapshot.get("stream").unwrap().unwrap(), STREAMED);
    assert_eq!(store.increment("count", 1).unwrap(), 5);
    store.close().unwrap();
    std::fs::remove_file(in_child("history")).unwrap();
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

/// Ctrl-Z in a process that merely had the store open once stopped all other writers.
#[test]
fn f33_members_depose_a_leader_that_was_idle_when_it_was_paused() {
    let dir = tempfile::tempdir().unwrap();
    let (mut leader, path) = (start("idle_leader", dir.path()), dir.path().join("store"));
    let open = || small().shared(true).open(&path).unwrap();
    let (connected, new) = (open(), open());
    connected.increment("count", 1).unwrap();
    pause_when_idle(&leader, &path);
    // Older versions take only this lock.
    let excludes_older = || std::fs::File::open(path.join("lock")).unwrap().try_lock_shared().is_err();
    assert!(excludes_older());
    std::thread::scope(|scope| {
        for member in [&connected, &new] {
            scope.spawn(|| member.increment("count", 1).unwrap());
        }
    });
    assert!(excludes_older());
    drop((connected, new));

    // The paused process still has the flags of a leader.
    let later = open();
    assert_eq!(later.increment("count", 1).unwrap(), 4);
    later.delete("stream").unwrap();
    leader.signal(Signal::CONT);
    writeln!(leader.child.stdin.as_ref().unwrap()).unwrap();
    until("the former leader has closed the store", || leader.progress() == 0);
    assert_eq!(later.increment("count", 1).unwrap(), 6);
    assert_eq!(later.verify(&mut |_| ()).unwrap().damage, []);
}

/// The removal of the lock file deposes a leader too, so one process can repeat that often.
#[test]
fn f33_deposed_leaders_lose_no_commit_and_keep_their_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let members = [(); 3].map(|()| small().shared(true).open(dir.path()).unwrap());
    members[0].put("stream", stream(&members[0], &STREAMED)).unwrap();
    let snapshot = members[0].snapshot().unwrap();
    members[0].delete("stream").unwrap();
    for round in 1..=8 {
        let directory = std::fs::File::open(dir.path()).unwrap();
        until("the leader is idle", || directory.try_lock().is_ok());
        std::fs::remove_file(dir.path().join("lock")).unwrap();
        directory.unlock().unwrap();
        std::thread::scope(|scope| {
            for member in &members {
                scope.spawn(|| {
                    for _ in 0..10 {
                        member
                            .put("filler", vec![7; 2_000])
                            .and_then(|_| member.increment("count", 1))
                            .unwrap();
                    }
                });
            }
        });
        assert_eq!(members.each_ref().map(|member| member.increment("count", 0).unwrap()), [30 * round; 3]);
    }
    members[0].compact().unwrap();
    assert_eq!(snapshot.get("stream").unwrap().unwrap(), STREAMED);
    assert_eq!(members[0].verify(&mut |_| ()).unwrap().damage, []);
}

#[test]
#[ignore = "the child process of the test below"]
fn writing_leader() {
    let store = Options::new().shared(true).open(in_child("store")).unwrap();
    let _unfinished = store.stream().unwrap();
    wait_for_parent();
}

/// Ctrl-Z in one process once made all other writers hang for ever.
#[test]
fn f29_writes_behind_a_paused_leader_fail_and_name_it() {
    let dir = tempfile::tempdir().unwrap();
    let leader = start("writing_leader", dir.path());
    let open = |wait| Options::new().shared(true).lock_timeout(wait).open(dir.path().join("store")).unwrap();
    let ([new, connected, large], patient) = ([Duration::ZERO; 3].map(open), open(Duration::from_secs(600)));
    for member in [&connected, &large] {
        member.increment("count", 1).unwrap();
    }
    let closing = open(Duration::ZERO);
    let mut batch = pentad_engine::Batch::new();
    batch.put("unsynced", "1").durability(pentad_engine::Durability::Os);
    closing.commit(batch).unwrap();
    pause(&leader);

    let interrupted =
        Options::new().shared(true).interrupted_by(|| true).open(dir.path().join("store")).unwrap();
    assert!(interrupted.increment("count", 100).unwrap_err().to_string().contains("a signal ended the wait"));
    let waiting = std::thread::spawn(move || patient.put("patient", "1"));
    let unknown = (ErrorKind::Poisoned, "the outcome is unknown");
    std::thread::scope(|scope| {
        for (write, (kind, outcome)) in [
            (
                scope.spawn(|| new.increment("count", 100).map(drop)),
                (ErrorKind::Locked, "nothing was written"),
            ),
            (scope.spawn(|| connected.increment("count", 10).map(drop)), unknown),
            (scope.spawn(|| closing.put("late", "1").map(drop).or_else(|_| closing.close())), unknown),
            // This request does not fit into the socket.
            (scope.spawn(|| large.put("large", vec![1; 4 << 20]).map(drop)), unknown),
        ] {
            let error = write.join().unwrap().unwrap_err();
            let text = error.to_string();
            let process = if uses_linux() {
                format!("process {} ", leader.child.id())
            } else {
                "another process".to_owned()
            };
            assert!(error.kind() == kind && text.contains(outcome) && text.contains(&process), "{error}");
        }
    });

    leader.signal(Signal::CONT);
    waiting.join().unwrap().unwrap();
    // The abandoned request takes place once, and before the next one of its member.
    assert_eq!([connected, new, large].map(|member| member.increment("count", 1).unwrap()), [13, 14, 15]);
}

#[test]
fn f29_a_request_waits_for_a_slow_leader() {
    let dir = tempfile::tempdir().unwrap();
    let [leader, member] =
        [(); 2].map(|()| Options::new().shared(true).open(dir.path().join("store")).unwrap());
    member.put("key", "value").unwrap();
    let mut waiting = None;
    // A checkpoint waits for the backup, and for longer than it would wait for a paused leader.
    let mut stall = |_| {
        if waiting.is_none() {
            let member = member.clone();
            let checkpoint = waiting.insert(std::thread::spawn(move || member.checkpoint()));
            std::thread::sleep(Duration::from_secs(7));
            assert!(!checkpoint.is_finished());
        }
    };
    leader.backup(dir.path().join("backups"), &mut stall).unwrap();
    waiting.unwrap().join().unwrap().unwrap();
}
