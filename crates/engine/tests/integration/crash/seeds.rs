//! Runs a scenario with many seeds, and reports how to repeat the failed ones.
//!
//! Each test has its own number of seeds, a round, which depends on the value of its scenario. By default it
//! runs the first quarter of them. Environment variables change that:
//! - `PENTAD_SIM_SEED=n` runs only that seed.
//! - `PENTAD_SIM_SEEDS=n` runs n seeds, beginning with `PENTAD_SIM_FROM` (default 0).
//! - `PENTAD_SIM_ROUNDS=n` runs n times the test's own number. Then `PENTAD_SIM_FROM` counts rounds.
//!
//! The last two continue after a failure, so that one finding does not hide the next.
//!
//! Every test prints a line `seeds: N run, N failed, N ms, TEST`, which `cargo xtask stress sim` adds up.
#![expect(clippy::disallowed_methods, reason = "a test reports the real time that it took")]

use std::any::Any;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

/// A long run stops a test after this many failed seeds, which probably have the same cause.
const FAILED_MAX: u64 = 20;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name} is {text:?}: {error}")))
}

/// Whether a long run was requested.
pub(crate) fn is_long() -> bool {
    long(1).is_some()
}

/// The seeds of a long run, if one was requested, for a test with rounds of `own` seeds.
fn long(own: u64) -> Option<Range<u64>> {
    let from = variable("PENTAD_SIM_FROM").unwrap_or(0);
    let (count, unit) = match (variable("PENTAD_SIM_SEEDS"), variable("PENTAD_SIM_ROUNDS")) {
        (None, None) => return None,
        (Some(seeds), None) => (seeds, 1),
        (None, Some(rounds)) => (rounds, own),
        (Some(_), Some(_)) => panic!("PENTAD_SIM_SEEDS and PENTAD_SIM_ROUNDS are both set"),
    };
    let start = from.saturating_mul(unit);
    Some(start..start.saturating_add(count.saturating_mul(unit)))
}

/// The state of one test's run.
struct Run<'a, F> {
    test: &'a str,
    scenario: F,
    start: Instant,
    seeds: u64,
    failed: u64,
    first: Option<Box<dyn Any + Send>>,
}

impl<F: Fn(u64)> Run<'_, F> {
    fn seed(&mut self, seed: u64) {
        self.seeds += 1;
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| (self.scenario)(seed))) {
            eprintln!(
                "seed {seed} fails; to run it again:\n    \
                 PENTAD_SIM_SEED={seed} cargo test -p pentad-engine --test integration -- {} --nocapture",
                self.test
            );
            self.failed += 1;
            self.first.get_or_insert(panic);
        }
    }

    fn end(self) {
        let time_ms = self.start.elapsed().as_millis();
        println!("\nseeds: {} run, {} failed, {time_ms} ms, {}", self.seeds, self.failed, self.test);
        if let Some(panic) = self.first {
            resume_unwind(panic);
        }
    }
}

/// Runs `scenario` for the selected seeds; `seeds` is the length of a round. `test` is the path of the
/// calling test.
pub(crate) fn each_seed(test: &str, seeds: u64, scenario: impl Fn(u64)) {
    let mut run = Run { test, scenario, start: Instant::now(), seeds: 0, failed: 0, first: None };
    if let Some(seed) = variable("PENTAD_SIM_SEED") {
        run.seed(seed);
    } else if let Some(long) = long(seeds) {
        for seed in long {
            run.seed(seed);
            if run.failed >= FAILED_MAX {
                break;
            }
        }
    } else {
        for seed in 0..seeds.div_ceil(4) {
            run.seed(seed);
            if run.failed > 0 {
                break;
            }
        }
    }
    run.end();
}
