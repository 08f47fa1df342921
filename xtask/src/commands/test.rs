//! Runs all tests of the workspace: unit, integration and doc tests, the same as `cargo test --workspace`.
//!
//! `cargo test` runs one test program after the other, but the tests of a cluster mostly wait for elections,
//! time-outs and other processes. So this task runs them in parallel with the others.

use std::thread;

use crate::error::{Error, Result};
use crate::programs::{self, Program};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// The directories of packages whose tests mostly wait.
const WAITING: &[&str] =
    &["crates/cli", "crates/cluster-backend", "crates/d-engine", "crates/etcd", "crates/redis"];
/// How many of these tests run at the same time.
const WAITING_THREADS: &str = "4";

/// Runs all test programs, even after a failure, so that one run shows all failures.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let build = ["test", "--workspace", "--locked", "--no-run"];
    let built = programs::of(workspace, &build, |artifact| artifact.profile.test)?;
    let is_waiting = |program: &Program| WAITING.iter().any(|place| program.directory.ends_with(place));
    let (waiting, computing): (Vec<_>, Vec<_>) = built.into_iter().partition(is_waiting);

    let outcomes = thread::scope(|scope| {
        let beside = scope.spawn(|| {
            let threads = ["--test-threads", WAITING_THREADS];
            waiting.iter().map(|program| task(program, &threads).run_tests_apart()).collect::<Vec<_>>()
        });
        let mut outcomes: Vec<_> = computing.iter().map(|program| task(program, &[]).run_tests()).collect();
        // Printed at the end, so that it does not mix with the output of the others.
        for (output, tests) in beside.join().expect("a thread that runs programs does not panic") {
            println!("{output}");
            outcomes.push(tests);
        }
        outcomes
    });
    let doc = ["test", "--workspace", "--locked", "--doc", "--no-fail-fast"];
    let doc = workspace.cargo(&doc).run_tests();

    let mut all = Tests::default();
    let mut failed = Vec::new();
    for outcome in outcomes.into_iter().chain([doc]) {
        match outcome {
            Ok(tests) => all.add(tests),
            // A program without tests, such as that of a binary with all its code in a library, is not an
            // error.
            Err(Error::NoTest { .. }) => {}
            Err(error) => failed.push(error),
        }
    }
    if let Some(first) = failed.pop() {
        for error in failed {
            println!("{error}");
        }
        return Err(first);
    }
    if all.passed == 0 {
        return Err(Error::NoTest { command: "cargo test --workspace".to_owned() });
    }
    Ok(all.note())
}

/// A test program in the environment that `cargo test` provides.
fn task(program: &Program, arguments: &[&str]) -> Task {
    let directory = program.directory.to_string_lossy();
    Task::program(&program.path, arguments)
        .directory(&program.directory)
        .variable("CARGO_MANIFEST_DIR", &directory)
        // A different snapshot fails its test, but is not written beside the old one, because a check changes
        // nothing.
        .variable("INSTA_UPDATE", "no")
}
