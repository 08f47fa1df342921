//! Installs published programs for Redis and runs them on Pentad.

use crate::commands::interop;
use crate::commands::published;
use crate::error::Result;
use crate::workspace::Workspace;
use crate::workspaces::Other;

/// Runs all programs. The variable `PENTAD` names a command that is already built.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    interop::install_needs(&["clients".to_owned()])?;
    let command = published::command(workspace)?;
    let clients = Other::at(workspace, "interop")?.variable("PENTAD", &command);
    let package = "--package=pentad-interop-clients";
    let home = published::install(workspace, "redis")?;
    clients.run(&[package, "--bin=redis_programs", "--", &home.to_string_lossy()])?;
    Ok("the programs work on Redis, on one node and on three".to_owned())
}
