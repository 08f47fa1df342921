//! Checks that every crate and its documentation build from its package without warnings, as they do for
//! users without this repository.
//!
//! The packages are unpacked side by side and checked as a separate workspace. So a file that is missing from
//! a package is an error, and so is dead code that only the tests of this workspace use.

use std::fs;
use std::path::Path;

use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;

/// An empty package with the features that tests add to two crates, so that their dependants are already built.
const SAME_FEATURES: &str = r#"
[package]
name = "same-features"
edition = "2024"

[lib]
path = "empty.rs"
doc = false

[dependencies]
regex-syntax = "*"
serde_json = { version = "*", features = ["unbounded_depth"] }
"#;

/// Packages all published crates and checks them.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let place = workspace.target().join("packages");
    // Otherwise leftovers of an earlier run could replace missing files.
    if place.exists() {
        fs::remove_dir_all(&place).map_err(|source| Error::File { path: place.clone(), source })?;
    }
    let directory = place.to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))?;
    let pack = ["package", "--workspace", "--exclude", "xtask", "--no-verify", "--allow-dirty", "--locked"];
    workspace.cargo(&[&pack[..], &["--quiet", "--target-dir", directory]].concat()).run()?;

    let packages: Vec<_> = workspace
        .members()
        .workspace_packages()
        .into_iter()
        .filter(|package| package.name.as_str() != "xtask")
        .map(|package| format!("{}-{}", package.name, package.version))
        .collect();
    let mut manifest =
        String::from("[workspace]\nresolver = \"3\"\nmembers = [\"*-*.*.*\"]\n\n[patch.crates-io]\n");
    for package in &packages {
        let file = format!("package/{package}.crate");
        // All files of a package have the same old time, so cargo would use the result of an earlier check.
        Task::program("tar", &["--extract", "--touch", "--gzip", "--file", &file]).directory(&place).run()?;
        // In the manifest, because a flag would make cargo check all dependencies again.
        let own = place.join(package).join("Cargo.toml");
        write(&own, &(read(&own)? + "\n[lints.rust.warnings]\nlevel = \"deny\"\npriority = 1\n"))?;
        let name = package.rsplit_once('-').map_or(package.as_str(), |(name, _)| name);
        manifest.push_str(&format!("{name} = {{ path = \"{package}\" }}\n"));
    }
    manifest.push_str(SAME_FEATURES);
    write(&place.join("empty.rs"), "")?;
    // The same profiles and third-party versions as in the workspace, so that these crates are already built.
    manifest.push_str(&workspace.profiles()?);
    write(&place.join("Cargo.toml"), &manifest)?;
    write(&place.join("Cargo.lock"), &read(&workspace.root().join("Cargo.lock"))?)?;
    let target =
        workspace.target().to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))?;
    Task::cargo(&["check", "--workspace", "--target-dir", target]).directory(&place).run()?;
    Task::cargo(&["doc", "--workspace", "--no-deps", "--target-dir", target]).directory(&place).run()?;
    Ok(format!("{} packages", packages.len()))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|source| Error::File { path: path.to_owned(), source })
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(|source| Error::File { path: path.to_owned(), source })
}
