//! Runs all tests of the workspace: unit, integration and doc tests, the same as `cargo test --workspace`.
//!
//! `cargo test` runs one test program after the other, but the tests of a cluster mostly wait for elections,
//! time-outs and other processes. So this task runs several programs at once.

use std::sync::Mutex;
use std::{env, thread};

use cargo_metadata::TargetKind;

use crate::error::{Error, Result};
use crate::programs::{self, Program};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// Builds the examples too.
pub(super) const BUILD: &[&str] = &["test", "--workspace", "--locked", "--no-run"];
/// How many test programs run at the same time.
const PROGRAMS_AT_ONCE: usize = 4;

/// Builds all test programs and examples.
pub(crate) fn build(workspace: &Workspace) -> Result<String> {
    workspace.cargo(BUILD).run()?;
    workspace.cargo(&[BUILD, &["--test", "crash", "--test", "chaos"]].concat()).run()?;
    Ok(String::new())
}

/// The path of `pentad` for tests outside the workspace: the value of `variable`, or else a build with the
/// features of the tests, which `ci` has made already.
pub(crate) fn command(workspace: &Workspace, variable: &str) -> Result<String> {
    if let Ok(path) = env::var(variable) {
        return Ok(workspace.root().join(path).to_string_lossy().into_owned());
    }
    let built = programs::of(workspace, &[BUILD, &["--test", "chaos"]].concat(), |artifact| {
        artifact.target.is_kind(TargetKind::Bin) && artifact.target.name == "pentad"
    })?;
    let program = built.first().ok_or(Error::MissingMetadata("program `pentad`"))?;
    Ok(program.path.to_string_lossy().into_owned())
}

/// Runs all test programs, even after a failure, so that one run shows all failures.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let mut built = programs::of(workspace, BUILD, |artifact| artifact.profile.test)?;
    // The longest ones first.
    built.sort_by_key(|program| (program.name != "integration", program.directory.clone()));
    let queue = Mutex::new([doc_tests(workspace)].into_iter().chain(built.iter().map(task)));
    let next = || queue.lock().expect("no thread panics with the queue").next();
    let run = |task: Task| {
        let (output, tests) = task.run_tests_apart();
        println!("{output}");
        tests
    };
    let outcomes: Vec<_> = thread::scope(|scope| {
        let work = || Vec::from_iter(std::iter::from_fn(next).map(run));
        let workers: Vec<_> = (0..PROGRAMS_AT_ONCE).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    });

    let mut all = Tests::default();
    let mut failed = Vec::new();
    for outcome in outcomes {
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

/// The doc tests, with the libraries of [`build`].
pub(crate) fn doc_tests(workspace: &Workspace) -> Task {
    workspace.cargo(&["test", "--workspace", "--locked", "--doc", "--no-fail-fast"])
}

/// A test program in the environment that `cargo test` provides.
fn task(program: &Program) -> Task {
    let directory = program.directory.to_string_lossy();
    Task::program(&program.path, &[])
        .directory(&program.directory)
        .variable("CARGO_MANIFEST_DIR", &directory)
        // A different snapshot fails its test, but is not written beside the old one, because a check changes
        // nothing.
        .variable("INSTA_UPDATE", "no")
}
