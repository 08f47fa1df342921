//! Checks the backend for object storage, and the command and `pentad-any` with it.
//!
//! All of this is behind features that `ci` leaves off. Invariant: all builds here select the same packages
//! and features, so cargo compiles SlateDB once.

use cargo_metadata::TargetKind;
use clap::Args;

use crate::error::{Error, Result};
use crate::programs::{self, Program};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;
use crate::workspaces::UNOPTIMISED_ENGINE;

/// SlateDB turns on features of basic crates, so cargo builds the engine again.
const SELECTION: &[&str] = &[
    "--locked",
    "--package=pentad",
    "--package=pentad-any",
    "--package=pentad-object-backend",
    "--features=pentad-any/s3,pentad/s3,pentad/gcs,pentad/azure",
    UNOPTIMISED_ENGINE,
];
/// The load of `--measure` in MiB, and the bound on its memory.
const MEASURED: [&str; 2] = ["2560", "256"];

/// The options of `object`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Leave out the tests that need a server
    #[arg(long)]
    quick: bool,
    /// Instead, write and read 2.5 GiB at this new place, and fail above 256 MiB of memory
    #[arg(long, value_name = "URL", conflicts_with = "quick")]
    measure: Option<String>,
}

/// Runs the lints, the example and all tests.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { quick: false, measure: None })
}

/// Runs the lints, the example and the tests, or the measurement.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let cargo = |line: &[&str]| workspace.cargo(&[line, SELECTION].concat()).with_clippy();
    let built = programs::built_by(cargo, &["build", "--all-targets"], |artifact| {
        !artifact.target.is_kind(TargetKind::Bin)
    })?;
    let example =
        |name| built.iter().find(|program| program.name == name).ok_or(Error::MissingMetadata(name));
    if let Some(url) = &arguments.measure {
        Task::program(&example("measure")?.path, &[url, MEASURED[0], MEASURED[1]]).run()?;
        return Ok(format!("the store stays at {url}"));
    }
    Task::program(&example("one_changed_line")?.path, &[]).run()?;
    let mut tests = Tests::default();
    for program in built.iter().filter(|program| matches!(&*program.name, "integration" | "places")) {
        tests.add(test(program, arguments.quick).run_tests()?);
    }
    tests.add(cargo(&["test", "--lib"]).run_tests()?);
    tests.add(doc_tests(workspace).run_tests()?);
    Ok(tests.note())
}

/// The doc tests of the crates that have features for object storage.
pub(crate) fn doc_tests(workspace: &Workspace) -> Task {
    workspace.cargo(&[&["test", "--doc"], SELECTION].concat()).with_clippy()
}

/// The tests of object storage in `program`. Those in a module `bucket` start a server.
fn test(program: &Program, quick: bool) -> Task {
    // They mostly wait.
    let mut arguments = vec!["--test-threads", "4"];
    if !program.directory.ends_with("object-backend") {
        arguments.push("object::");
    }
    if quick {
        arguments.extend(["--skip", "bucket::"]);
    }
    Task::program(&program.path, &arguments).directory(&program.directory)
}
