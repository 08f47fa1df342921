//! Checks that a program without a directory does not compile the engine.
//!
//! The graph of the workspace has the features of all members together. So this check asks `cargo tree`, which resolves
//! the features of one crate as the build of a program does.

use crate::error::Result;
use crate::finding::Finding;
use crate::workspace::Workspace;

/// The features of `pentad-any` for a network client with typed tables.
const CLIENT_FEATURES: &str = "cluster,tables,uuid";

/// Reports a client whose build includes the engine.
pub(super) fn check(workspace: &Workspace) -> Result<Option<Finding>> {
    let features = format!("--features={CLIENT_FEATURES}");
    let build = ["--package=pentad-any", "--no-default-features", &features, "--edges=no-dev"];
    let tree = workspace.cargo(&[&["tree", "--locked", "--prefix=none"], &build[..]].concat()).answer()?;
    // Each line has the name of a crate, and then its version.
    if !tree.lines().any(|line| line.starts_with("pentad-engine ")) {
        return Ok(None);
    }
    let problem =
        format!("pentad-any with only the features {CLIENT_FEATURES} must do without pentad-engine");
    let remedy = format!("`cargo tree {} --invert=pentad-engine` shows what adds it", build.join(" "));
    Ok(Some(Finding::new("layers", "crates/any/Cargo.toml", 1, problem, remedy)))
}
