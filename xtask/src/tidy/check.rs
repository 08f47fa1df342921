//! Applies all rules to the tree.

use cargo_metadata::TargetKind;

use crate::error::Result;
use crate::finding::{Finding, report_findings};
use crate::tidy::tree::Tree;
use crate::tidy::{
    committed, covered, dependencies, exceptions, links, manifests, names, pages, roots, rust, skips,
    unsafety, words,
};
use crate::workspace::Workspace;
use crate::workspaces;

/// Checks every file that git tracks or would track.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let tree = Tree::of_git(workspace.root())?;
    let mut found = of_texts(&tree)?;
    found.extend(unsafety::without_forbid(&tree, &crate_roots(workspace)?));
    found.extend(committed::findings(workspace.root())?);
    found.extend(covered::findings(&tree, &known_manifests(workspace)?));
    report_findings("tidy", exceptions::apply(exceptions::EXCEPTIONS, found))?;
    Ok(format!("{} Rust files", tree.rust().count()))
}

/// Applies the rules that need only the contents of files.
fn of_texts(tree: &Tree) -> Result<Vec<Finding>> {
    let mut found = Vec::new();
    for file in tree.rust() {
        found.extend(rust::findings(file));
        found.extend(roots::findings(file));
        found.extend(names::findings(file));
        found.extend(skips::findings(file));
        found.extend(unsafety::findings(file));
    }
    for file in tree.files() {
        found.extend(words::findings(file));
        found.extend(pages::findings(file));
    }
    found.extend(links::findings(tree));
    found.extend(manifests::findings(tree)?);
    found.extend(dependencies::findings(tree)?);
    Ok(found)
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

/// The root file of every library and program.
fn crate_roots(workspace: &Workspace) -> Result<Vec<String>> {
    let mut roots = Vec::new();
    for package in workspace.members().workspace_packages() {
        for target in &package.targets {
            if [TargetKind::Lib, TargetKind::Bin, TargetKind::ProcMacro]
                .iter()
                .any(|kind| target.is_kind(kind.clone()))
            {
                roots.push(workspace.relative(target.src_path.as_std_path())?);
            }
        }
    }
    Ok(roots)
}
