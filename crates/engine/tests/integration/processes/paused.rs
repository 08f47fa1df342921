//! Writes behind a leader that is paused, or only slow.

use std::io::Read as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use pentad_engine::{ErrorKind, Options};
use pentad_testkit::until;
use rustix::process::{Pid, Signal, WaitOptions, waitpid};

use super::kills::Running;

#[test]
#[ignore = "the child process of the test below"]
fn leader() {
    let dir = std::path::PathBuf::from(std::env::var("PENTAD_DIR").unwrap());
    let _store = Options::new().shared(true).open(dir.join("store")).unwrap();
    std::fs::write(dir.join("history"), "opened").unwrap();
    std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
}

/// Ctrl-Z in one process once made all other writers hang for ever.
#[test]
fn f29_writes_behind_a_paused_leader_fail_and_name_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "processes::paused::leader", "--ignored"]).env("PENTAD_DIR", dir.path());
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut leader = Running { child, history: dir.path().join("history") };
    until("the leader has opened", || leader.progress() > 0);
    let open = |wait| Options::new().shared(true).lock_timeout(wait).open(dir.path().join("store")).unwrap();
    let ([new, connected, large], patient) = ([Duration::ZERO; 3].map(open), open(Duration::from_secs(600)));
    for member in [&connected, &large] {
        member.increment("count", 1).unwrap();
    }
    let closing = open(Duration::ZERO);
    let mut batch = pentad_engine::Batch::new();
    batch.put("unsynced", "1").durability(pentad_engine::Durability::Os);
    closing.commit(batch).unwrap();
    leader.signal(Signal::STOP);
    waitpid(Some(Pid::from_child(&leader.child)), WaitOptions::UNTRACED).unwrap();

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
            let (text, process) = (error.to_string(), format!("process {} ", leader.child.id()));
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
