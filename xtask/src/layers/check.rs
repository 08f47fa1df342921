//! Runs the checks of crates, features and folders, and reports their findings together.

use crate::error::Result;
use crate::finding::report_findings;
use crate::layers::{crates, features, folders};
use crate::tidy::Tree;
use crate::workspace::Workspace;

/// Fails if a crate or a folder uses one above it.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let (crates, mut findings) = crates::check(workspace)?;
    findings.extend(features::check(workspace)?);
    findings.extend(folders::findings(&Tree::of_git(workspace.root())?, folders::ORDERS));
    report_findings("layers", findings)?;
    let modules: usize = folders::ORDERS.iter().map(|order| order.modules.len()).sum();
    Ok(format!("{crates} crates, {modules} modules"))
}
