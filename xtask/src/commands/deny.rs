//! Checks the licences, the bans and the sources of all dependencies against `deny.toml`.
//!
//! The weekly workflow checks the advisories, because a new advisory must not fail a check of unchanged code.

use crate::error::Result;
use crate::run::Task;
use crate::workspace::Workspace;

/// Runs `cargo deny` on the main workspace, with all features.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let arguments = ["--locked", "--all-features", "check", "licenses", "bans", "sources"];
    Task::program(workspace.tool("cargo-deny"), &arguments).directory(workspace.root()).run()?;
    Ok(String::new())
}
