//! Builds the optimised command, and runs the trials of `testing/neighbours` on it.

use clap::Args;

use crate::error::Result;
use crate::files::text;
use crate::run::Task;
use crate::workspace::Workspace;

/// The selection of trials.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these neighbours, such as hot-key
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Prints a table for each place.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    workspace
        .cargo(&["build", "--locked", "--release", "--package=pentad", "--package=pentad-neighbours"])
        .run()?;
    let [trials, command] =
        ["release/pentad-neighbours", "release/pentad"].map(|path| workspace.target().join(path));
    let mut line = vec!["run", text(&command)?];
    line.extend(arguments.names.iter().map(String::as_str));
    Task::program(trials, &line).run()?;
    Ok(String::new())
}
