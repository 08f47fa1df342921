//! Applies automatic corrections: first the suggestions of clippy, then the formatting and the lock files.
//!
//! Snapshots and golden files stay unchanged, because only a person can say whether a changed output is
//! right.

use crate::commands::format;
use crate::error::Result;
use crate::workspace::Workspace;
use crate::workspaces;

/// Changes files in the working tree, committed or not.
pub(crate) fn perform(workspace: &Workspace) -> Result<()> {
    workspace
        .cargo(&["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace", "--all-targets"])
        .run()?;
    // The suggestions of clippy are not always formatted.
    format::run(workspace, &[])?;
    // Each lock file also lists crates of the main workspace. Third-party crates keep their versions.
    for manifest in workspaces::manifests() {
        workspace.cargo(&["update", "--quiet", "--workspace", "--manifest-path", &manifest]).run()?;
    }
    println!("Applied the automatic fixes; see `git diff`. `cargo xtask ci` reports the remaining problems.");
    Ok(())
}
