//! Runs the crash tests of the real program on the real kernel: with kills at random moments, failing system
//! calls, and a full disk.
//!
//! Invariant: the summary names every test that could not run on this machine, with the reason, and does not
//! count it as passed.

use clap::Args;

use crate::commands::build;
use crate::error::Result;
use crate::programs::Kind;
use crate::run::Tests;
use crate::workspace::Workspace;

/// The length, the seed and the part of a run.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The number of kills per load; also makes every system call fail
    #[arg(long, value_name = "N", default_value_t = 100)]
    rounds: u64,
    /// The short form of `ci`: a few kills, and a sample of the system calls
    #[arg(long, conflicts_with = "rounds")]
    quick: bool,
    /// Repeat the work and the delays of this seed; the scheduling can differ
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Only the tests whose names contain this: kill, kill::mixed, syscalls, disk, f09_, …
    #[arg(value_name = "PART")]
    part: Option<String>,
}

/// The short form.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { rounds: 0, quick: true, seed: None, part: None })
}

/// Runs the selected tests one after the other, because they measure time.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let mut line = vec!["--nocapture", "--test-threads=1"];
    line.extend(arguments.part.as_deref());
    let mut task = build::program(workspace, Kind::Test, "crash")?.test(&line);
    if !arguments.quick {
        task = task.variable("PENTAD_CRASH_ROUNDS", &arguments.rounds.to_string());
    }
    if let Some(seed) = arguments.seed {
        task = task.variable("PENTAD_CRASH_SEED", &seed.to_string());
    }
    Ok(note(&task.run_tests()?))
}

/// Leaves out the ignored tests, which are processes that the others start.
pub(super) fn note(tests: &Tests) -> String {
    format!("{} passed{}", tests.passed, tests.skips())
}

#[cfg(test)]
mod tests {
    use super::{Tests, note};

    #[test]
    fn a_skip_is_reported_with_its_reason() {
        let skipped = vec!["disk::full: no namespaces".to_owned(), "syscalls: no strace".to_owned()];
        let tests = Tests { passed: 3, ignored: 2, skipped };
        assert_eq!(note(&tests), "3 passed, 2 skipped: disk::full: no namespaces; syscalls: no strace");
        assert_eq!(note(&Tests { skipped: Vec::new(), ..tests }), "3 passed");
    }
}
