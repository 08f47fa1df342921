//! Checks that every file is formatted.

use crate::error::Result;
use crate::workspace::Workspace;

/// Compares the files and changes nothing.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    workspace.cargo(&["fmt", "--all", "--", "--check"]).run()?;
    // These are separate workspaces. Formatting does not build them.
    // With `--all`, each would check the crates of the main workspace again.
    for directory in [
        "bench",
        "bench/callers",
        "bench/d-engine",
        "bench/micro",
        "bindings/python",
        "fuzz",
        "interop",
        "interop/exoware-2026.4",
    ] {
        workspace.cargo(&["fmt", "--check"]).directory(&workspace.root().join(directory)).run()?;
    }
    Ok(String::new())
}
