//! Applies automatic corrections: first the suggestions of clippy, then the formatting.
//!
//! Snapshots and golden files stay unchanged, because only a person can say whether a changed output is
//! right.

use crate::error::Result;
use crate::workspace::Workspace;

/// Changes files in the working tree, committed or not.
pub(crate) fn perform(workspace: &Workspace) -> Result<()> {
    workspace
        .cargo(&["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace", "--all-targets"])
        .run()?;
    // Last, because the suggestions of clippy are not always formatted.
    workspace.cargo(&["fmt", "--all"]).run()?;
    for manifest in ["bench/Cargo.toml", "fuzz/Cargo.toml"] {
        workspace.cargo(&["fmt", "--all", "--manifest-path", manifest]).run()?;
    }
    println!("Mended what can be mended; see `git diff`. `cargo xtask ci` says what is left.");
    Ok(())
}
