//! Proves that the simulations can fail: plants each bug of a list, and demands that a test catches it.

use clap::Args;

use super::sim::CLUSTER_TESTS;
use crate::error::Result;
use crate::workspace::Workspace;

/// The list of bugs.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Plant the bugs of the cluster instead of those of the engine
    #[arg(long)]
    cluster: bool,
}

/// Runs the tests of the planted bugs.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    if arguments.cluster {
        let tests = [
            "--",
            "--include-ignored",
            "--nocapture",
            "simulation::planted_tests",
            "simulation::scripted_tests",
        ];
        return Ok(workspace.cargo(&[CLUSTER_TESTS, &tests].concat()).run_tests()?.note());
    }
    let tests = workspace
        .cargo(&["test", "--package", "pentad-engine", "--test", "integration", "--locked", "planted::"])
        .run_tests()?;
    Ok(tests.note())
}
