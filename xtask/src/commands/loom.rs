//! Runs the Loom models, which explore every interleaving of the lock-free parts, up to a limited number of
//! preemptions.
//!
//! The models are unit tests of the engine whose names begin with `loom_`. They are built with `--cfg loom`
//! in a separate target directory, because that flag rebuilds every crate and would replace the ordinary
//! build.

use std::env;

use clap::Args;

use crate::error::{Error, Result};
use crate::workspace::Workspace;

/// Two or three preemptions find nearly all bugs, and each further one multiplies the time.
const MAX_PREEMPTIONS: &str = "3";
/// The bound in the quick checks.
const QUICK_PREEMPTIONS: &str = "2";

/// The selection of models.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only the models whose names contain this, with their whole output
    #[arg(value_name = "TEST")]
    test: Option<String>,
}

/// Runs the models that `arguments` select. `bound` limits the preemptions, unless the environment does.
fn run(workspace: &Workspace, arguments: &Arguments, bound: &str) -> Result<String> {
    let target = workspace.target().join("loom");
    let target = target.to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))?;
    let bound = env::var("LOOM_MAX_PREEMPTIONS").unwrap_or_else(|_| bound.to_owned());
    let mut line = vec![
        "test",
        "--package",
        "pentad-engine",
        "--lib",
        "--profile",
        "loom",
        "--locked",
        "--target-dir",
        target,
    ];
    // Only on demand, because it brings serde.
    if env::var_os("LOOM_CHECKPOINT_FILE").is_some() {
        line.extend(["--features", "loom-checkpoint"]);
    }
    match &arguments.test {
        Some(test) => line.extend([test, "--", "--nocapture"]),
        None => line.push("loom_"),
    }
    let task =
        workspace.cargo(&line).variable("LOOM_MAX_PREEMPTIONS", &bound).variable("RUSTFLAGS", "--cfg loom");
    Ok(format!("{}, at most {bound} preemptions", task.run_tests()?.note()))
}

/// Checks the models and forwards the output.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    run(workspace, arguments, MAX_PREEMPTIONS)
}

/// Checks all models.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { test: None })
}

/// Checks all models with fewer preemptions.
pub(crate) fn check_quickly(workspace: &Workspace) -> Result<String> {
    run(workspace, &Arguments { test: None }, QUICK_PREEMPTIONS)
}
