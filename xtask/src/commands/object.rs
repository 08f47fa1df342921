//! Tests the backend for object storage, and the command and `pentad-any` with it.

use clap::Args;

use crate::commands::build::Scope;
use crate::commands::test;
use crate::error::Result;
use crate::programs::{Kind, Program};
use crate::run::Task;
use crate::workspace::Workspace;

/// The options of `object`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Leave out the tests that need a server
    #[arg(long)]
    quick: bool,
}

/// Runs the tests.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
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
