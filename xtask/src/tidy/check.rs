//! Applies all rules to the tree, except that on links, which needs another program.

use crate::error::Result;
use crate::finding::report_findings;
use crate::tidy::tree::Tree;
use crate::tidy::{committed, covered, files, manifests, patterns, unsafety};
use crate::workspace::Workspace;
use crate::workspaces;

/// Checks every file that git tracks or would track.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let tree = Tree::of_git(workspace.root())?;
    let (mut members, mut roots) = (Vec::new(), Vec::new());
    for package in &workspace.members().packages {
        // A crate that enables one of its own features for its tests must name itself by path.
        let others = package.dependencies.iter().filter(|it| it.name != *package.name);
        let names = others.map(|it| it.rename.as_deref().unwrap_or(&it.name)).collect();
        members.push((workspace.relative(package.manifest_path.as_std_path())?, names));
        for target in package.targets.iter().filter(|it| it.is_lib() || it.is_bin() || it.is_proc_macro()) {
            roots.push(workspace.relative(target.src_path.as_std_path())?);
        }
    }
    let mut found = Vec::from_iter(tree.files().flat_map(files::findings));
    found.extend(patterns::findings(workspace.root())?);
    found.extend(manifests::findings(&tree, &members));
    found.extend(unsafety::findings(&tree, unsafety::ALLOWED, &roots));
    found.extend(committed::findings(workspace.root())?);
    found.extend(covered::findings(&tree, &known_manifests(workspace)?));
    report_findings("tidy", found)?;
    Ok(format!("{} Rust files", tree.rust().count()))
}

/// The manifests that the checks build.
fn known_manifests(workspace: &Workspace) -> Result<covered::Manifests> {
    let mut known = covered::Manifests::default();
    for manifest in workspaces::manifests() {
        let members = workspace.members_of(&manifest)?;
        known.workspaces.push(workspace.relative(members.workspace_root.join("Cargo.toml").as_std_path())?);
        for package in &members.packages {
            known.packages.push(workspace.relative(package.manifest_path.as_std_path())?);
        }
    }
    Ok(known)
}
