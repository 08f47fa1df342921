//! Ages a store in each place. Each place gets a process of its own, whose wall clock follows a file.
//! The test of growth also needs a process for each place, because it counts the work of all threads.

use std::fs;

use clap::Args;

use crate::commands::{build, test};
use crate::error::{Error, Result};
use crate::programs::Kind;
use crate::run::Task;
use crate::workspace::Workspace;

const PLACES: [&str; 4] = ["directory", "server", "cluster", "bucket"];

/// The length and the places of a run.
#[derive(Debug, Default, Args)]
pub(crate) struct Arguments {
    /// Spread more rounds over this time; without it, run the short form of `ci --slow`
    #[arg(long, value_name = "N")]
    minutes: Option<u16>,
    /// Only this place
    #[arg(long, value_name = "P", value_parser = PLACES)]
    place: Option<String>,
    /// Run only the test of growth, with piles of N and 10 N items; the short form has 100
    #[arg(long, value_name = "N", conflicts_with = "minutes")]
    pile: Option<u32>,
}

/// The short form in a directory.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { place: Some(PLACES[0].to_owned()), ..Arguments::default() })
}

/// The short form in every place.
pub(crate) fn check_all(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments::default())
}

/// Runs the places side by side.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let library = Task::program("faketime", &["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).answer()?;
    let tests = build::program(workspace, Kind::Test, "soak")?;
    let task = |place| {
        let path = workspace.target().join(format!("soak-clock-{place}"));
        let task = tests
            .test(&["--show-output", &format!("f33_a_{place}_")])
            .variable("PENTAD_SOAK_MINUTES", &arguments.minutes.unwrap_or(0).to_string())
            .variable("LD_PRELOAD", library.trim())
            .variable("FAKETIME_TIMESTAMP_FILE", &path.to_string_lossy())
            .variable("FAKETIME_NO_CACHE", "1")
            .variable("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .variable("NO_FAKE_STAT", "1");
        fs::write(&path, "+0").map(|()| task).map_err(|source| Error::File { path, source })
    };
    let places = PLACES.into_iter().filter(|place| arguments.place.as_ref().is_none_or(|it| it == place));
    let mut tasks = Vec::new();
    for place in places {
        let growth = tests.test(&["--show-output", &format!("f44_a_{place}_")]);
        if let Some(count) = arguments.pile {
            tasks.push(growth.variable("PENTAD_PILE", &count.to_string()));
        } else {
            tasks.push(task(place)?);
            tasks.push(growth);
        }
    }
    test::run(tasks)
}
