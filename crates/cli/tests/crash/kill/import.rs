//! Kills or terminates imports at random moments.
//!
//! Afterwards every acknowledged row is in the store. Of the other rows it has complete batches, so that all
//! imported rows are a prefix of the input. The rows of earlier rounds are still there.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use pentad_testkit::Random;
use rustix::process::{Pid, Signal, kill_process};

use crate::health;
use crate::settings;
use crate::support::Sandbox;

const ROWS: u64 = 3_000;
const BATCH: u64 = 20;
/// The import gets this many rows only when the signal is on its way. So the signal cannot come too late,
/// however slowly it is sent.
const ROWS_HELD_BACK: u64 = 200;
/// An import acknowledges every eight batches, and at its end.
const ACKNOWLEDGED_ROWS: u64 = 8 * BATCH;

fn row(round: u64, number: u64) -> String {
    format!("round{round:03}/{number:06}\tvalue {number} of round {round}\n")
}

/// Imports `rows` and sends the signal at a random moment, before the last `held_back` rows can be read.
/// Returns how many rows were acknowledged, and how the import ended.
fn import_and_stop(
    sandbox: &Sandbox,
    rows: &[String],
    held_back: u64,
    signal: Signal,
    random: &mut Random,
) -> (u64, ExitStatus) {
    let batch = BATCH.to_string();
    let mut command =
        sandbox.pentad(&["--json", "import", "--no-header", "--format", "tsv", "--batch", &batch, "-"]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let (at_once, later) = rows.split_at(rows.len() - usize::try_from(held_back).unwrap());
    let (at_once, later) = (at_once.concat(), later.concat());
    let (signalled, is_signalled) = mpsc::channel::<()>();
    let feeder = thread::spawn(move || {
        // An import that has ended reads no more, so a broken pipe is no defect.
        let _broken_pipe = input.write_all(at_once.as_bytes());
        is_signalled.recv().unwrap();
        let _broken_pipe = input.write_all(later.as_bytes());
    });

    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acknowledged = 0;
    let mut hear = |line: std::io::Result<String>| {
        // If the kill cut off the last line, it acknowledges nothing.
        if let Ok(object) = serde_json::from_str::<serde_json::Value>(&line.unwrap()) {
            acknowledged = object["committed"].as_u64().unwrap_or(acknowledged);
        }
    };
    let patience = random.below((ROWS - ROWS_HELD_BACK) / ACKNOWLEDGED_ROWS + 1);
    for line in lines.by_ref().take(usize::try_from(patience).unwrap()) {
        hear(line);
    }
    thread::sleep(Duration::from_micros(random.below(4_000)));
    // Nobody has waited for the process, so its id cannot have been reused.
    kill_process(Pid::from_child(&child), signal).unwrap();
    signalled.send(()).unwrap();
    lines.for_each(&mut hear);
    feeder.join().unwrap();
    (acknowledged, child.wait().unwrap())
}

fn stop_imports(name: &str, signal: Signal, rounds: u64) {
    let (seed, mut random) = settings::random(name);
    let sandbox = Sandbox::new();
    let path = sandbox.path("store");
    let mut expected = health::Rows::new();
    let (mut cut_short, mut in_order) = (0, 0);
    // Most rounds must be cut short. In a few, the signal may come at the very end or too late.
    let held_back = |round: u64| if round % 4 == 3 { 0 } else { ROWS_HELD_BACK };
    for round in 0..rounds {
        let context = &format!("seed {seed}, round {round}");
        let rows: Vec<String> = (0..ROWS).map(|number| row(round, number)).collect();
        let begun = Instant::now();
        let (acknowledged, status) = import_and_stop(&sandbox, &rows, held_back(round), signal, &mut random);
        // After a second without a sync, an import commits the rows that it has.
        let may_have_stalled = begun.elapsed() >= Duration::from_secs(1);
        if !path.exists() {
            assert_eq!(acknowledged, 0, "{context}: acknowledged without a store");
            continue;
        }

        // Before any recovery, there may be an unfinished write at the end, unless the import could close the
        // store.
        let torn = health::verify(&path, context);
        let closed = matches!(status.code(), Some(0 | 130));
        assert!(closed || status.code().is_none(), "{context}: the import ended with {status}");
        assert!(!(closed && torn), "{context}: {status}, and yet an unfinished write");
        // A writing process recovers the store, so that the next round recovers from a recovery.
        let put = sandbox.pentad(&["put", "probe", &round.to_string()]).output().unwrap();
        assert!(put.status.success(), "{context}: {put:?}");
        assert!(!health::verify(&path, context), "{context}: recovery left an unfinished write");

        let store = health::open(&path, &pentad_engine::Options::new(), context);
        health::no_orphans(&store, context);
        let kept = health::rows(&store, &format!("round{round:03}/"), context);
        let count = kept.len() as u64;
        assert!(count >= acknowledged, "{context}: {acknowledged} rows acknowledged, {count} there");
        assert!(
            closed || may_have_stalled || count.is_multiple_of(BATCH) || count == ROWS,
            "{context}: {count} rows is half a batch"
        );
        assert!(status.code() != Some(0) || count == ROWS, "{context}: success with {count} rows");
        let prefix = rows[..kept.len()].iter().map(|row| row.trim_end().split_once('\t').unwrap());
        expected.extend(prefix.map(|(key, value)| (key.into(), value.into())));
        // This includes the rows of earlier rounds.
        if let Some(difference) = health::difference(&expected, &health::rows(&store, "round", context)) {
            panic!("{context}: {difference}");
        }
        store.close().unwrap();
        assert!(count < ROWS || held_back(round) == 0, "{context}: the signal did not stop the import");
        cut_short += u64::from(count < ROWS);
        in_order += u64::from(closed);
    }
    println!(
        "{name}: {rounds} imports stopped, {cut_short} of them cut short, {in_order} closed the store in order"
    );
}

#[test]
fn f13_killed_imports_lose_nothing_that_was_acknowledged() {
    stop_imports("kill::import", Signal::KILL, settings::rounds(6));
}

/// The signal may come before the import watches for it, during a commit, or while the store is closed.
#[test]
fn f25_imports_terminated_at_any_moment_lose_nothing_that_was_acknowledged() {
    stop_imports("kill::import (SIGTERM)", Signal::TERM, settings::rounds(4));
}
