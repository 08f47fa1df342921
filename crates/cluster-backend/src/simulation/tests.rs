//! Runs random simulations, one for each seed. `cargo xtask stress sim --cluster` chooses the seeds with these
//! environment variables:
//!
//! | variable | meaning |
//! | --- | --- |
//! | `PENTAD_SIM_SEEDS` | the number of seeds |
//! | `PENTAD_SIM_FROM` | the first seed; 0 by default |
//! | `PENTAD_SIM_SEED` | replays only this seed, with its plan and the logs of all nodes |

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

/// The number in an environment variable; `None` if the variable is not set.
fn number_from_env(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, which is no number")))
}

/// Runs a plan, and prints it and the logs of all nodes.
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

/// No seed breaks a check, and the runs together exercise the main kinds of calls.
#[test]
fn f18_f19_f20_f21_f22_f23_a_simulated_cluster_keeps_its_promises_amid_all_faults() {
    let replayed_seed = number_from_env("PENTAD_SIM_SEED");
    let first_seed = replayed_seed.or(number_from_env("PENTAD_SIM_FROM")).unwrap_or(0);
    let requested_seeds = number_from_env("PENTAD_SIM_SEEDS").unwrap_or(SEEDS);
    let seeds = if replayed_seed.is_some() { 1 } else { requested_seeds };

    let begun = Instant::now();
    let mut counts = BTreeMap::<_, u64>::new();
    let mut failed = Vec::new();
    for seed in (0..seeds).map(|number| first_seed.wrapping_add(number)) {
        let plan = Plan::random(seed);
        let report = if replayed_seed.is_some() { replay(plan) } else { run(plan) };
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
    assert!(
        failed.is_empty(),
        "replay these seeds with `cargo xtask stress sim --cluster --seed S`: {failed:?}"
    );

    // Runs in which the clients achieve nothing would pass every check.
    if seeds >= SEEDS {
        for event in [
            "answered writes",
            "bundled writes",
            "lease reads",
            "watched commits",
            "committed uploads",
            "committed packs",
            "commits in a turn",
            "faults",
        ] {
            assert!(counts.contains_key(event), "the runs had no {event}");
        }
    }
}

/// The seed decides everything: two runs of a seed have the same report, with the same fingerprint of all
/// events.
#[test]
fn one_seed_gives_the_same_run_twice() {
    // This test runs about one in a hundred of the requested seeds, and at least seed 0.
    let last_seed = number_from_env("PENTAD_SIM_SEEDS").unwrap_or(SEEDS) / 100;
    let mut previous_fingerprint = None;
    for seed in 0..=last_seed {
        let first = run(Plan::random(seed));
        // Another thread has other keys for its hash maps, and other random numbers in Tokio.
        let second = std::thread::spawn(move || run(Plan::random(seed))).join().unwrap();
        assert_eq!(first, second, "seed {seed}");

        // Different seeds must differ in their fingerprints, or the comparison above would show nothing.
        assert_ne!(previous_fingerprint, Some(second.fingerprint));
        previous_fingerprint = Some(first.fingerprint);
    }
}
