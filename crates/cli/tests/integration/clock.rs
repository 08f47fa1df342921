//! The command on a store that remembers a retention, or a clock that was far ahead.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_engine::{Batch, Options, Retention, Store, Timestamp};

use crate::support::Sandbox;

const DAY: Duration = Duration::from_secs(86_400);

fn ns_after(time: Duration) -> u64 {
    (SystemTime::now() + time).duration_since(UNIX_EPOCH).unwrap().as_nanos().try_into().unwrap()
}

/// After one write under a clock that was ten years ahead, an imported entry that expires tomorrow was absent.
#[test]
fn f17_deadlines_come_and_go_on_the_wall_clock_after_a_clock_was_far_ahead() {
    let sandbox = Sandbox::new();
    let mut batch = Batch::new();
    batch.put("other", "1").at(Timestamp(ns_after(3650 * DAY)));
    Store::open(sandbox.path("store")).unwrap().commit(batch).unwrap();

    let row = format!("{{\"key\":\"day\",\"value\":\"v\",\"expires_ns\":{}}}\n", ns_after(DAY));
    sandbox.write("day.jsonl", &row);
    sandbox.done(&["import", "day.jsonl"]);
    assert!(sandbox.done(&["export", "-", "--format", "jsonl"]).text().starts_with(&row));
    let before = ns_after(DAY);
    sandbox.done(&["put", "count", "1", "--ttl", "1d"]);
    let deadline = sandbox.done(&["--json", "info", "count"]).json()[0]["expires_ns"].as_u64().unwrap();
    // The offset has a tolerance of a second.
    assert!((before - 2_000_000_000..ns_after(DAY) + 2_000_000_000).contains(&deadline), "{deadline}");
    assert!(sandbox.done(&["stats"]).text().contains("clock           9years 11months"));
}

/// One `put` once pruned the batch log to the default of the command, whatever its program retained.
#[test]
fn the_command_keeps_and_shows_the_retention_of_a_program() {
    let sandbox = Sandbox::new();
    Options::new().retention(Retention::Commits(2)).open(sandbox.path("store")).unwrap();
    for key in ["a", "b", "c"] {
        sandbox.done(&["put", key, "1"]);
    }
    let stats = &sandbox.done(&["--json", "stats"]).json()[0];
    assert_eq!((&stats["oldest_batch"], &stats["retention"]), (&2.into(), &"2 commits".into()));
}
