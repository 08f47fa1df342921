//! Runs the crash tests of the real program on the real kernel: with kills at random moments, failing system
//! calls, and a full disk.
//!
//! `PART` is a piece of a test name:
//!
//! - `kill` sends `kill -9` during imports, compactions, and a mixed load of four writing threads and one that
//!   prunes and compacts; and SIGTERM during imports. The load reports each acknowledgement through a pipe.
//!   After the kill every acknowledged change has to be there, at most one unacknowledged step more for each
//!   thread, the batch log without a gap, and no stray file.
//! - `syscalls` uses `strace` to fail one system call after the other during imports, puts, compactions, reads
//!   and `verify`. The program has to report the failure or to do without the call. Afterwards the store has
//!   to open, verify, and accept a put.
//! - `three_machines` follows `security.md` with three network namespaces in place of machines: certificates,
//!   tokens, metrics, a backup, then the loss of one machine, of two, and of all.
//! - `disk` fills a `tmpfs` of 64 MiB by an import, empties it by `del` and `compact --prune`, and fills it
//!   again.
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
