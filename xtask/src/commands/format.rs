//! Checks that every Rust file of every workspace is formatted.

use crate::error::Result;
use crate::workspace::Workspace;
use crate::workspaces;

/// Compares the files and changes nothing.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    run(workspace, &["--check"])?;
    Ok(String::new())
}

/// Runs `cargo fmt` with `options` on the members of each workspace.
pub(super) fn run(workspace: &Workspace, options: &[&str]) -> Result<()> {
    for manifest in workspaces::manifests() {
        let members = workspace.members_of(&manifest)?;
        let mut line = [&["fmt", "--manifest-path", &manifest], options].concat();
        // With `--all`, each workspace would check the crates of the main one again.
        line.extend(members.packages.iter().flat_map(|package| ["--package", package.name.as_str()]));
        workspace.cargo(&line).run()?;
    }
    Ok(())
}
