//! Installs published programs for Redis and runs them on Pentad, or measures a node beside Redis.

use clap::Args;

use crate::commands::interop;
use crate::commands::published;
use crate::error::Result;
use crate::workspace::Workspace;
use crate::workspaces::Other;

/// The options of `redis`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Measure an optimised node beside Redis instead; the machine should be idle
    #[arg(long)]
    bench: bool,
}

/// Runs all programs.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { bench: false })
}

/// Runs the programs, or the measurement. The variable `PENTAD` names a command that is already built.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    interop::install_needs(&["clients".to_owned()])?;
    let command = published::command(workspace, arguments.bench)?;
    let (clients, package) =
        (Other::at(workspace, "interop")?.variable("PENTAD", &command), "--package=pentad-interop-clients");
    if arguments.bench {
        clients.run(&[package, "--bin=redis_speed"])?;
        return Ok("measured".to_owned());
    }
    let home = published::install(workspace, "redis")?;
    clients.run(&[package, "--bin=redis_programs", "--", &home.to_string_lossy()])?;
    Ok("the programs work on Redis, on one node and on three".to_owned())
}
