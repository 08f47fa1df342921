//! Runs the test of combinations, and shows the pairs of features that it has covered.

use std::time::SystemTime;

use clap::Args;

use crate::commands::build::{self, Scope};
use crate::error::Result;
use crate::programs::Kind;
use crate::workspace::Workspace;

/// The seeds of a run. Without arguments, they are those of `ci`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Run new seeds for this long
    #[arg(long, value_name = "N")]
    minutes: Option<u16>,
    /// Only this seed, or with --minutes the first one
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

/// Builds the test and the command that it calls, and runs the seeds.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    Scope::All.targets(workspace, &[&["--test=places", "--bin=pentad"]])?;
    let tests = build::program(workspace, Kind::Test, "places")?;
    let mut task = tests.test(&["--nocapture", "f41_"]);
    let mut seed = arguments.seed;
    if let Some(minutes) = arguments.minutes {
        task = task.variable("PENTAD_MINUTES", &minutes.to_string());
        seed.get_or_insert(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    }
    if let Some(seed) = seed {
        task = task.variable("PENTAD_SEED", &seed.to_string());
    }
    Ok(task.run_tests()?.note())
}
