//! Checks the backend for object storage, and the command with it.
//!
//! Both are behind features that `ci` leaves off. Invariant: all builds here select the same packages
//! and features, so cargo compiles SlateDB once.

use cargo_metadata::TargetKind;
use clap::Args;

use crate::error::{Error, Result};
use crate::programs::{self, Program};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

const SELECTION: &str =
    "--locked -p pentad -p pentad-object-backend --features pentad/s3,pentad/gcs,pentad/azure";
/// SlateDB turns on features of basic crates, so cargo builds their dependents again. These take long
/// to optimise, and do little work here.
const UNOPTIMISED: &str = "axum figment h2 openraft pentad-engine pentad-etcd pentad-redis rcgen rust_decimal \
    rustls serde_yaml sysinfo toml_edit tonic tonic-health tonic-reflection tracing-subscriber";
/// The load of `--measure` in MiB, and the bound on its memory.
const MEASURED: [&str; 2] = ["2560", "256"];

/// The options of `object`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only the example and the tests that need no server; no lints
    #[arg(long)]
    quick: bool,
    /// Instead, write and read 2.5 GiB at this new place, and fail above 256 MiB of memory
    #[arg(long, value_name = "URL", conflicts_with = "quick")]
    measure: Option<String>,
}

/// Runs the example, the tests and the lints, or the measurement.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let levels: Vec<_> = UNOPTIMISED
        .split(' ')
        .map(|name| format!("--config=profile.dev.package.{name}.opt-level=0"))
        .collect();
    let line = |task: &'static str| -> Vec<&str> {
        task.split(' ').chain(SELECTION.split(' ')).chain(levels.iter().map(String::as_str)).collect()
    };
    let built = programs::of(workspace, &line("build --examples --test integration"), |artifact| {
        !artifact.target.is_kind(TargetKind::Bin)
    })?;
    let example = |name| built.iter().find(|program| program.name == name).ok_or(Error::MetadataLacks(name));
    if let Some(url) = &arguments.measure {
        Task::program(&example("measure")?.path, &[url, MEASURED[0], MEASURED[1]]).run()?;
        return Ok(format!("the store stays at {url}"));
    }
    Task::program(&example("one_changed_line")?.path, &[]).run()?;
    let mut tests = Tests::default();
    for program in built.iter().filter(|program| program.name == "integration") {
        tests.add(test(program, arguments.quick).run_tests()?);
    }
    if !arguments.quick {
        tests.add(workspace.cargo(&line("test --lib")).run_tests()?);
        tests.add(workspace.cargo(&line("test --doc")).run_tests()?);
        workspace.cargo(&[line("clippy --all-targets"), vec!["--", "--deny", "warnings"]].concat()).run()?;
    }
    Ok(note(&tests))
}

/// The tests of object storage in `program`. Those in a module `bucket` start a server.
fn test(program: &Program, quick: bool) -> Task {
    // They mostly wait.
    let mut arguments = vec!["--test-threads", "4"];
    if program.directory.ends_with("cli") {
        arguments.push("object::");
    }
    if quick {
        arguments.extend(["--skip", "bucket::"]);
    }
    Task::program(&program.path, &arguments).directory(&program.directory)
}

/// The number of tests, and the tests that cannot run on this machine.
fn note(tests: &Tests) -> String {
    let skipped = tests.skipped.iter().map(|skipped| format!("\nskipped: {skipped}"));
    tests.note() + &skipped.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::note;
    use crate::run::Tests;

    #[test]
    fn skipped_tests_are_named_with_their_reasons() {
        let skipped = vec!["in_a_bucket: no server".to_owned()];
        let tests = Tests { passed: 3, ignored: 0, skipped };
        assert_eq!(note(&tests), "3 tests\nskipped: in_a_bucket: no server");
    }
}
