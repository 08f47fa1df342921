//! Downloads the dependencies of all workspaces, so that a stale lock file fails before the first long build.

use crate::error::Result;
use crate::workspace::Workspace;
use crate::workspaces;

/// Fails if a lock file does not match its manifests.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let host = workspace.host()?;
    for manifest in workspaces::manifests() {
        workspace
            .cargo(&["fetch", "--quiet", "--locked", "--target", &host, "--manifest-path", &manifest])
            .run()?;
    }
    Ok(format!("{} lock files", workspaces::manifests().count()))
}
