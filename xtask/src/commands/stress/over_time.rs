//! Uses stores for a long time, each for one purpose, and compares them with new stores that have the same
//! entries.

use clap::Args;

use crate::error::Result;
use crate::workspace::Workspace;

/// The duration and the selection of tests.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// How many minutes to use the stores, all of them at the same time
    #[arg(long, value_name = "N", default_value_t = 60)]
    minutes: u64,
    /// Only the tests whose names contain this: queue, cache, sessions, shipped_log
    #[arg(value_name = "TEST")]
    test: Option<String>,
}

/// Runs the tests in release mode. Their short form is part of `cargo test`.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let name = format!("over_time::{}", arguments.test.as_deref().unwrap_or_default());
    let mut line =
        vec!["test", "--package", "pentad-engine", "--test", "integration", "--release", "--locked"];
    line.extend([name.as_str(), "--", "--nocapture", "--test-threads=4"]);
    let task = workspace.cargo(&line).variable("PENTAD_OVER_TIME_MINUTES", &arguments.minutes.to_string());
    Ok(task.run_tests()?.note())
}
