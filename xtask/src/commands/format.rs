//! Checks that every file is formatted.

use crate::error::Result;
use crate::workspace::Workspace;

/// Compares the files and changes nothing.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    workspace.cargo(&["fmt", "--all", "--", "--check"]).run()?;
    // These are separate workspaces. Formatting does not build them.
    for manifest in ["bench/Cargo.toml", "fuzz/Cargo.toml"] {
        workspace.cargo(&["fmt", "--all", "--manifest-path", manifest, "--", "--check"]).run()?;
    }
    Ok(String::new())
}
