//! Builds the published crates as a user does: from their packages, outside this workspace, and without our lock file.
//!
//! So a file that is missing from a package is an error. So are dead code that only our tests use, and a new release
//! of a dependency that breaks the build. `compat` checks the documentation.

use std::path::Path;

use cargo_metadata::{Metadata, Package};

use crate::error::Result;
use crate::files::{self, read, text, write};
use crate::finding::{Finding, report_findings};
use crate::run::Task;
use crate::workspace::Workspace;

const LICENCES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];
/// The backend for buckets is empty without its features. The check `build-all` compiles the command without them.
const FEATURES: &str = "--features=pentad-any/tables,pentad-any/s3,pentad-any/gcs,pentad-any/azure,pentad/s3,pentad/gcs,pentad/azure";

/// Packages all published crates, and checks them together with a project that uses them.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let directory = files::temporary()?;
    let project = directory.path();
    let packages = Vec::from_iter(published(workspace.members()));
    let mut pack = vec!["package", "--no-verify", "--allow-dirty", "--exclude-lockfile", "--quiet"];
    pack.extend(["--target-dir", text(project)?]);
    pack.extend(packages.iter().flat_map(|package| ["--package", &package.name]));
    workspace.cargo(&pack).run()?;

    let mut dependencies = String::new();
    let mut program = String::new();
    for package in &packages {
        let folder = unpack(package, project)?;
        dependencies += &format!("{} = {{ path = \"{folder}\" }}\n", package.name);
        program += &format!("use {} as _;\n", package.name.replace('-', "_"));
    }
    // With our profiles, cargo reuses the macros and build scripts whose versions are the same.
    let manifest = format!(
        "[workspace]\n[package]\nname = \"user\"\nedition = \"2024\"\n\
         [dependencies]\n{dependencies}[patch.crates-io]\n{dependencies}{}",
        workspace.profiles()?
    );
    write(&project.join("Cargo.toml"), &manifest)?;
    write(&project.join("src/main.rs"), &(program + "fn main() {}\n"))?;
    let check = ["check", "--workspace", "--target-dir", text(workspace.target())?];
    // A check links nothing, so it can omit Lua's C++.
    let without_lua = format!("--config=target.{}.lua.rustc-link-lib=[]", workspace.host()?);
    Task::cargo(&[&check[..], &[FEATURES, &without_lua]].concat()).directory(project).run()?;

    let mut found = pre_releases(&read(&project.join("Cargo.lock"))?);
    for package in &packages {
        found.extend(packaged_tests(package, project)?);
        found.extend(different_licences(workspace, package)?);
    }
    report_findings("packages", found)?;
    Ok(format!("{} packages", packages.len()))
}

/// The members without `publish = false`.
pub(crate) fn published(metadata: &Metadata) -> impl Iterator<Item = &Package> {
    metadata.workspace_packages().into_iter().filter(|package| package.publish != Some(Vec::new()))
}

/// Unpacks a package into `project`, and makes its warnings errors. Returns the name of its folder.
fn unpack(package: &Package, project: &Path) -> Result<String> {
    let folder = format!("{}-{}", package.name, package.version);
    let file = format!("package/{folder}.crate");
    // All files of a package have the same old time, so cargo would use the result of an earlier check.
    Task::program("tar", &["--extract", "-m", "--gzip", "--file", &file]).directory(project).run()?;
    // In the manifest, because a flag would make cargo check all dependencies again.
    let manifest = project.join(&folder).join("Cargo.toml");
    write(&manifest, &(read(&manifest)? + "\n[lints.rust.warnings]\nlevel = \"deny\"\npriority = 1\n"))?;
    Ok(folder)
}

/// A requirement on a pre-release also accepts later versions that break it.
fn pre_releases(lock_file: &str) -> Vec<Finding> {
    let finding = |package: &str| {
        let mut values = package.split('"').skip(1).step_by(2);
        let name = values.next()?;
        let version = values.next()?.split('+').next().filter(|version| version.contains('-'))?;
        let problem = format!("a user's project gets the pre-release {name} {version}");
        Some(Finding::new("packages", "Cargo.toml", 1, problem, "depend on a stable release"))
    };
    lock_file.split("[[package]]").filter_map(finding).collect()
}

/// The integration tests need crates that are not published.
fn packaged_tests(package: &Package, project: &Path) -> Result<Option<Finding>> {
    let manifest = format!("{}-{}/Cargo.toml", package.name, package.version);
    let has_tests = read(&project.join(&manifest))?.contains("[[test]]");
    Ok(has_tests.then(|| Finding::new("packages", &manifest, 1, "has integration tests", "exclude `/tests`")))
}

/// A package holds only the files of its own folder.
fn different_licences(workspace: &Workspace, package: &Package) -> Result<Vec<Finding>> {
    let mut found = Vec::new();
    for name in LICENCES {
        let copy = package.manifest_path.with_file_name(name).into_std_path_buf();
        if read(&copy)? != read(&workspace.root().join(name))? {
            let path = workspace.relative(&copy)?;
            found.push(Finding::new("packages", &path, 1, "differs from the root's", "copy it again"));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    /// An alpha of openraft accepted the stable versions of its sibling crates, and did not compile with them.
    #[test]
    fn a_pre_release_is_found_and_build_metadata_is_not() {
        let package = |version| format!("[[package]]\nname = \"a-b\"\nversion = \"{version}\"\n");
        let found = super::pre_releases(&["1.0.0", "0.10.0-alpha.37", "1.2.0+spec-1"].map(package).concat());
        std::assert_matches!(&found[..], [only] if only.problem.ends_with("a-b 0.10.0-alpha.37"));
    }
}
