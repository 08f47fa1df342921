//! Tests the backend for object storage, and the command and `pentad-any` with it.

use clap::Args;

use crate::commands::build::{self, Scope};
use crate::commands::test;
use crate::error::Result;
use crate::programs::{Kind, Program};
use crate::run::Task;
use crate::workspace::Workspace;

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

/// Runs the tests, or the measurement.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    if let Some(url) = &arguments.measure {
        let measure = build::program(workspace, Kind::Example, "measure")?;
        Task::program(measure.path, &[url, MEASURED[0], MEASURED[1]]).run()?;
        return Ok(format!("the store stays at {url}"));
    }
    let built = Scope::All.programs(workspace)?.into_iter().filter(|program| program.kind == Kind::Test);
    test::run(built.map(|program| test(&program, arguments.quick)).collect())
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
    program.test(&arguments)
}
