//! FIFOs, locks and signals: stops imports while they wait.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pentad_testkit::{PATIENCE, until};
use rustix::io::ioctl_fionread;
use rustix::process::{Pid, Signal, kill_process};

use crate::run::Ran;
use crate::support::Sandbox;

fn make_fifo(sandbox: &Sandbox, name: &str) {
    assert!(Command::new("mkfifo").arg(sandbox.path(name)).status().unwrap().success());
}

fn send(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Waits until the import has created its store, which it does before it reads.
fn wait_for_store(sandbox: &Sandbox) {
    until("the store exists", || sandbox.path("store").exists());
}

#[test]
fn a_fifo_is_read_to_its_end() {
    let sandbox = Sandbox::new();
    make_fifo(&sandbox, "pipe.tsv");
    let child = sandbox.pentad(&["import", "pipe.tsv"]).spawn().unwrap();
    let mut pipe = File::options().write(true).open(sandbox.path("pipe.tsv")).unwrap();
    pipe.write_all(b"a\t1\n").unwrap();
    pipe.write_all(b"b\t2\n").unwrap();
    drop(pipe);
    assert_eq!(Ran::from(child.wait_with_output().unwrap()).code, 0);
    assert_eq!(sandbox.done(&["scan"]).text(), "a\t1\nb\t2\n");
}

#[test]
fn f06_an_import_that_waits_for_input_admits_only_writers_that_share() {
    let sandbox = Sandbox::new();
    make_fifo(&sandbox, "pipe.tsv");
    let child = sandbox.pentad(&["import", "pipe.tsv"]).spawn().unwrap();
    // Opening this end returns once the import has opened its own, which it does while it holds the lock.
    let pipe = File::options().write(true).open(sandbox.path("pipe.tsv")).unwrap();
    let refused = pentad_engine::Store::open(sandbox.path("store")).unwrap_err();
    assert_eq!(refused.kind(), pentad_engine::ErrorKind::Locked);
    sandbox.done(&["put", "k", "v"]);
    sandbox.done(&["compact"]);
    drop(pipe);
    assert_eq!(Ran::from(child.wait_with_output().unwrap()).code, 0);
    sandbox.done(&["put", "k", "v"]);
}

#[test]
fn a_signal_stops_an_import_that_waits_for_a_writer() {
    let sandbox = Sandbox::new();
    make_fifo(&sandbox, "pipe.tsv");
    let child = sandbox.pentad(&["import", "pipe.tsv"]).spawn().unwrap();
    wait_for_store(&sandbox);
    thread::sleep(Duration::from_millis(100));
    send(&child, Signal::INT);
    insta::assert_snapshot!(Ran::from(child.wait_with_output().unwrap()).all(), @"
    exit 130
    --- output
    --- messages
    pentad: interrupted
    pentad: nothing was imported
    ");
    assert_eq!(sandbox.done(&["scan"]).text(), "");
}

#[test]
fn f25_a_terminated_import_says_what_is_in() {
    for signal in [Signal::INT, Signal::TERM] {
        let sandbox = Sandbox::new();
        make_fifo(&sandbox, "pipe.tsv");
        let mut child = sandbox.pentad(&["import", "--json", "--batch", "10", "pipe.tsv"]).spawn().unwrap();
        let mut pipe = File::options().write(true).open(sandbox.path("pipe.tsv")).unwrap();
        let rows: String = (0..205).map(|row| format!("{row:03}\tv\n")).collect();
        pipe.write_all(rows.as_bytes()).unwrap();
        // The first acknowledgement proves that the import accepts rows.
        let mut acknowledgements = BufReader::new(child.stdout.take().unwrap());
        let mut last = String::new();
        acknowledgements.read_line(&mut last).unwrap();
        send(&child, signal);
        for line in acknowledgements.lines() {
            last = line.unwrap();
        }
        let ran = Ran::from(child.wait_with_output().unwrap());
        assert_eq!(ran.code, 130, "{ran:?}");
        // The scheduler determines how many rows had been read. All of them must be stored and reported.
        let acknowledged: serde_json::Value = serde_json::from_str(&last).unwrap();
        let count = acknowledged["committed"].as_u64().unwrap();
        assert_eq!(acknowledged["sequence"].as_u64().unwrap(), count.div_ceil(10), "{last}");
        let expected_note = format!("{count} entries are imported and durable, through line {count}");
        assert!(ran.errors.contains(&expected_note), "{expected_note}: {}", ran.errors);
        let kept = rows.split_inclusive('\n').take(usize::try_from(count).unwrap()).collect::<String>();
        assert_eq!(sandbox.done(&["scan", "--raw"]).text(), kept);
        let report = &sandbox.done(&["verify", "--json"]).json()[0];
        assert_eq!(report["torn_tail"], serde_json::Value::Null);
    }
}

/// Rows arrive faster than they are processed, so the signal meets running commits.
#[test]
fn f25_an_import_terminated_under_load_drains_and_says_what_is_in() {
    let sandbox = Sandbox::new();
    for round in 0..5_usize {
        let prefix = format!("round{round}/");
        let mut child = sandbox
            .pentad(&["import", "--json", "--batch", "50", "--format", "tsv", "--no-header", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        let row = move |number: usize| format!("round{round}/{number:07}\tvalue {number}\n");
        let feeder = thread::spawn(move || {
            // The write fails when the import closes its end of the pipe.
            (0_usize..).try_for_each(|number| input.write_all(row(number).as_bytes())).unwrap_err().kind()
        });
        let mut acknowledgements = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut last = String::new();
        for _ in 0..=round {
            last = acknowledgements.next().unwrap().unwrap();
        }
        send(&child, Signal::TERM);
        // If nothing was running any more, there are no further acknowledgements.
        let last = acknowledgements.map(Result::unwrap).last().unwrap_or(last);
        let ran = Ran::from(child.wait_with_output().unwrap());
        assert_eq!(ran.code, 130, "{ran:?}");
        assert_eq!(feeder.join().unwrap(), std::io::ErrorKind::BrokenPipe);

        let committed =
            serde_json::from_str::<serde_json::Value>(&last).unwrap()["committed"].as_u64().unwrap();
        let kept = sandbox.done(&["scan", "--raw", "--prefix", &prefix]);
        let rows: String = (0..usize::try_from(committed).unwrap()).map(row).collect();
        assert!(committed > 0 && kept.text() == rows, "{committed} rows acknowledged: {last}");
        let report = &sandbox.done(&["verify", "--json"]).json()[0];
        assert_eq!(report["torn_tail"], serde_json::Value::Null, "round {round}");
    }
}

#[test]
fn a_signal_stops_a_put_and_stores_nothing() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "other", "v"]);
    let (reader, mut writer) = std::io::pipe().unwrap();
    let child = sandbox.pentad(&["put", "k"]).stdin(reader.try_clone().unwrap()).spawn().unwrap();
    writer.write_all(b"half a val").unwrap();
    // When the pipe is empty, the command waits for the rest.
    until("the pipe is read", || ioctl_fionread(&reader).unwrap() == 0);
    send(&child, Signal::INT);
    let ran = Ran::from(child.wait_with_output().unwrap());
    assert_eq!((ran.code, &*ran.errors), (130, "pentad: interrupted\npentad: nothing was stored\n"));
    assert_eq!(sandbox.done(&["scan"]).text(), "other\tv\n");
}

#[test]
fn an_export_to_a_fifo_goes_straight_into_it() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "v"]);
    make_fifo(&sandbox, "pipe.tsv");
    let child = sandbox.pentad(&["export", "pipe.tsv"]).spawn().unwrap();
    assert_eq!(fs::read(sandbox.path("pipe.tsv")).unwrap(), b"key\tvalue\nk\tv\n");
    assert_eq!(Ran::from(child.wait_with_output().unwrap()).code, 0);
}

/// The directory in which a repair builds the new store.
fn half_made(sandbox: &Sandbox) -> Option<std::path::PathBuf> {
    let entries = fs::read_dir(sandbox.path(".")).unwrap().map(|entry| entry.unwrap());
    entries.map(|entry| entry.path()).find(|path| path.to_string_lossy().contains(".pentad-repairing-"))
}

#[test]
fn f25_a_repair_that_is_interrupted_takes_away_what_it_made() {
    for signal in [Signal::INT, Signal::TERM] {
        let sandbox = Sandbox::new();
        let rows: String = (0..60_000).map(|row| format!("{row:06}\t{}\n", "v".repeat(1000))).collect();
        fs::write(sandbox.path("rows.tsv"), rows).unwrap();
        sandbox.done(&["import", "rows.tsv"]);
        let child = sandbox.pentad(&["repair", "new"]).spawn().unwrap();
        let begun = Instant::now();
        while half_made(&sandbox).is_none() {
            assert!(begun.elapsed() < PATIENCE, "nothing was made");
        }
        // Paused, so that the repair cannot finish before the other signal arrives.
        send(&child, Signal::STOP);
        assert!(half_made(&sandbox).is_some(), "it was too quick for this test");
        send(&child, signal);
        send(&child, Signal::CONT);
        let ran = Ran::from(child.wait_with_output().unwrap());
        assert_eq!((ran.code, &*ran.errors), (130, "pentad: interrupted\npentad: new was not created\n"));
        assert_eq!(half_made(&sandbox), None);
        assert!(!sandbox.path("new").exists());
        assert_eq!(sandbox.done(&["verify"]).code, 0, "the store that was read is as it was");
    }
}
