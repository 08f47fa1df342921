//! Runs the crash tests of the simulated disk or the simulation of a cluster for long, or
//! repeats one seed.
//!
//! The tests print how many seeds they ran. This task adds the numbers up for the summary.

use std::time::{Duration, Instant};

use clap::Args;

use crate::error::Result;
use crate::workspace::Workspace;

/// The length of a run, or a single seed.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Simulate a whole cluster instead of one store
    #[arg(long, conflicts_with_all = ["rounds", "test"])]
    cluster: bool,
    /// How many seeds each test runs
    #[arg(long, value_name = "N", default_value_t = 5_000, conflicts_with_all = ["rounds", "seed"])]
    seeds: u64,
    /// How many rounds of its own number of seeds each test runs, so that productive scenarios get more
    #[arg(long, value_name = "N", conflicts_with = "seed")]
    rounds: Option<u64>,
    /// The first seed or round, to split a long run
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "seed")]
    from: u64,
    /// Repeat only this seed, with the whole output of the test
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Only the tests whose names contain this
    #[arg(value_name = "TEST")]
    test: Option<String>,
}

/// The number of seeds that the tests ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seeds {
    tests: u64,
    run: u64,
    failed: u64,
    /// Total time of the tests, which run in parallel.
    time_ms: u64,
}

impl Seeds {
    /// Processes a line `seeds: N run, N failed, N ms, TEST`, and ignores all others.
    fn note(&mut self, line: &str) {
        let numbers = || {
            let mut parts = line.strip_prefix("seeds: ")?.split(", ");
            let mut number = |unit| parts.next()?.strip_suffix(unit)?.parse::<u64>().ok();
            Some((number(" run")?, number(" failed")?, number(" ms")?))
        };
        if let Some((run, failed, time_ms)) = numbers() {
            self.tests += 1;
            self.run += run;
            self.failed += failed;
            self.time_ms += time_ms;
        }
    }

    fn summary(self, clock: Duration) -> String {
        format!(
            "{} seeds run in {} tests, {} failed; {} s on the clock, {} s of the tests together",
            self.run,
            self.tests,
            self.failed,
            clock.as_secs(),
            self.time_ms.div_ceil(1000),
        )
    }
}

/// The unit tests of the node, optimised, with the assertions of openraft.
pub(super) const CLUSTER_TESTS: &[&str] =
    &["test", "--package", "pentad-cluster-backend", "--lib", "--profile", "sim", "--locked"];

/// The arguments of cargo.
fn line(arguments: &Arguments) -> Vec<&str> {
    if arguments.cluster {
        return [CLUSTER_TESTS, &["simulation::tests::", "--", "--nocapture"]].concat();
    }
    let mut line =
        vec!["test", "--package", "pentad-engine", "--test", "integration", "--release", "--locked"];
    line.push(arguments.test.as_deref().unwrap_or("crash::"));
    line.extend(["--", if arguments.seed.is_some() { "--nocapture" } else { "--show-output" }]);
    line
}

/// Runs the crash tests of the engine, or the simulation of a cluster.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let (name, value) = match (arguments.seed, arguments.rounds) {
        (Some(seed), _) => ("PENTAD_SIM_SEED", seed),
        (None, Some(rounds)) => ("PENTAD_SIM_ROUNDS", rounds),
        (None, None) => ("PENTAD_SIM_SEEDS", arguments.seeds),
    };
    let mut task = workspace.cargo(&line(arguments)).variable(name, &value.to_string());
    if arguments.from > 0 {
        task = task.variable("PENTAD_SIM_FROM", &arguments.from.to_string());
    }
    let mut seeds = Seeds::default();
    let begun = Instant::now();
    let tests = task.watch_tests(&mut |line| seeds.note(line));
    // Also printed after failures, because it relates them to the number of seeds.
    println!("{}", seeds.summary(begun.elapsed()));
    Ok(tests?.note())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Seeds;

    #[test]
    fn the_counts_of_seeds_are_added_up_and_other_lines_are_not() {
        let mut seeds = Seeds::default();
        for line in [
            "test a::b ... ok",
            "seeds: 400 run, 0 failed, 5121 ms, a::b",
            "seeds: of another kind",
            "seeds: 30 run, 2 failed, 800 ms, c",
        ] {
            seeds.note(line);
        }
        assert_eq!(seeds, Seeds { tests: 2, run: 430, failed: 2, time_ms: 5921 });
        let text = seeds.summary(Duration::from_millis(3400));
        assert_eq!(text, "430 seeds run in 2 tests, 2 failed; 3 s on the clock, 6 s of the tests together");
    }
}
