//! Checks that every crate builds from its package without warnings, as it does for users without this
//! repository. `compat` checks the documentation.
//!
//! The packages are unpacked side by side and checked as a separate workspace. So a file that is missing from
//! a package is an error, and so is dead code that only the tests of this workspace use.

use cargo_metadata::{Metadata, Package};

use crate::error::Result;
use crate::files::{self, read, text, write};
use crate::run::Task;
use crate::workspace::Workspace;

/// Packages all published crates and checks them.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let place = workspace.target().join("packages");
    // Otherwise leftovers of an earlier run could replace missing files.
    files::remove(&place)?;
    let mut pack = vec!["package", "--no-verify", "--allow-dirty", "--locked", "--quiet"];
    pack.extend(["--target-dir", text(&place)?]);
    let mut packages = Vec::new();
    for package in published(workspace.members()) {
        pack.extend(["--package", &package.name]);
        packages.push(format!("{}-{}", package.name, package.version));
    }
    workspace.cargo(&pack).run()?;

    let mut manifest =
        String::from("[workspace]\nresolver = \"3\"\nmembers = [\"*-*.*.*\"]\n\n[patch.crates-io]\n");
    for package in &packages {
        let file = format!("package/{package}.crate");
        // All files of a package have the same old time, so cargo would use the result of an earlier check.
        Task::program("tar", &["--extract", "-m", "--gzip", "--file", &file]).directory(&place).run()?;
        // In the manifest, because a flag would make cargo check all dependencies again.
        let own = place.join(package).join("Cargo.toml");
        write(&own, &(read(&own)? + "\n[lints.rust.warnings]\nlevel = \"deny\"\npriority = 1\n"))?;
        let name = package.rsplit_once('-').map_or(package.as_str(), |(name, _)| name);
        manifest.push_str(&format!("{name} = {{ path = \"{package}\" }}\n"));
    }
    // The same profiles and third-party versions as in the workspace, so that the macros are already built.
    manifest.push_str(&workspace.profiles()?);
    write(&place.join("Cargo.toml"), &manifest)?;
    write(&place.join("Cargo.lock"), &read(&workspace.root().join("Cargo.lock"))?)?;
    let check = ["check", "--workspace", "--target-dir", text(workspace.target())?];
    Task::cargo(&check).directory(&place).run()?;
    Ok(format!("{} packages", packages.len()))
}

/// The members without `publish = false`.
pub(crate) fn published(metadata: &Metadata) -> impl Iterator<Item = &Package> {
    metadata.workspace_packages().into_iter().filter(|package| package.publish != Some(Vec::new()))
}
