//! Runs seeds. `cargo xtask sim --cluster` chooses them with the variables that this file reads.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use super::executor::{MS, Report, process, time_ns};
use super::plan::Plan;
use super::scenario::run;

/// The number of seeds in `cargo test`.
const SEEDS: u64 = 3;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, which is no number")))
}

fn replay(plan: Plan) -> Report {
    println!("{plan:?}");
    with_logs(|| run(plan))
}

/// Prints the logs of all nodes during `run`, with the simulated time and the machine.
pub(super) fn with_logs(run: impl FnOnce() -> Report) -> Report {
    let stamp: fn(&mut Writer<'_>) -> fmt::Result =
        |line| write!(line, "{:6} ms m{}", time_ns() / MS, process().map_or(0, |process| process.machine));
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "pentad=info".into());
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(stamp)
        .with_target(false)
        .with_ansi(false);
    tracing::subscriber::with_default(logs.with_test_writer().finish(), run)
}

#[test]
fn f18_f19_f20_f21_f22_f23_a_simulated_cluster_keeps_its_promises_amid_all_faults() {
    let only = variable("PENTAD_SIM_SEED");
    let from = only.or(variable("PENTAD_SIM_FROM")).unwrap_or(0);
    let seeds = only.map_or(variable("PENTAD_SIM_SEEDS").unwrap_or(SEEDS), |_| 1);
    let begun = Instant::now();
    let mut counts = BTreeMap::<_, u64>::new();
    let mut failed = Vec::new();
    for seed in (0..seeds).map(|number| from.wrapping_add(number)) {
        let report = if only.is_some() { replay(Plan::random(seed)) } else { run(Plan::random(seed)) };
        if let Some(finding) = report.finding {
            println!("seed {seed} breaks \"{}\": {}", finding.check, finding.text);
            failed.push(seed);
        }
        for (event, count) in report.counts {
            *counts.entry(event).or_default() += count;
        }
    }
    for (event, count) in &counts {
        println!("{count:9} {event}");
    }
    println!("seeds: {seeds} run, {} failed, {} ms, cluster", failed.len(), begun.elapsed().as_millis());
    assert!(failed.is_empty(), "replay these seeds with `cargo xtask sim --cluster --seed S`: {failed:?}");
    if seeds >= SEEDS {
        for event in [
            "answered writes",
            "bundled writes",
            "lease reads",
            "watched commits",
            "committed uploads",
            "commits in a turn",
            "faults",
        ] {
            assert!(counts.contains_key(event), "the runs had no {event}");
        }
    }
}

#[test]
fn one_seed_gives_the_same_run_twice() {
    let mut previous = None;
    for seed in 0..=variable("PENTAD_SIM_SEEDS").unwrap_or(SEEDS) / 100 {
        let first = run(Plan::random(seed));
        // Another thread has other keys for its hash maps, and other random numbers in Tokio.
        let second = std::thread::spawn(move || run(Plan::random(seed))).join().unwrap();
        assert_eq!(first, second, "seed {seed}");
        assert_ne!(previous.replace(first.fingerprint), Some(second.fingerprint));
    }
}
