//! The Rust workspaces of the repository, and the cargo commands that check those beside the main one.
//!
//! Invariant: `tidy` fails for a crate that belongs to no workspace of this list.

use std::fs;

use crate::error::{Error, Result};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// The directory of each workspace, and the check of `ci` that lints it.
const WORKSPACES: &[(&str, &str)] = &[
    (".", "build-all"),
    ("bench", "bench"),
    ("bench/d-engine", "adapters"),
    ("bindings/python", "python"),
    ("fuzz", "fuzz"),
    ("interop", "interop"),
    ("interop/exoware-2026.4", "adapters"),
];

/// Selects all members of a workspace, with all features.
pub(crate) const EVERYTHING: &[&str] = &["--workspace", "--all-features"];

/// The manifests of all workspaces, relative to the root.
pub(crate) fn manifests() -> impl Iterator<Item = String> {
    WORKSPACES.iter().map(|(directory, _)| format!("{directory}/Cargo.toml"))
}

/// The names of the checks that lint the workspaces.
#[cfg(test)]
pub(crate) fn checks() -> impl Iterator<Item = &'static str> {
    WORKSPACES.iter().map(|(_, check)| *check)
}

/// The options that make another workspace use the target directory and the profiles of the main one. Cargo
/// then reuses each dependency that has the same version and features.
pub(crate) fn shared_build(workspace: &Workspace) -> Result<Vec<String>> {
    let (target, profiles) = (workspace.target(), workspace.target().join("profiles.toml"));
    let text = workspace.profiles()?;
    // Another check may be reading the file.
    let new = profiles.with_extension(std::process::id().to_string());
    fs::create_dir_all(target)
        .and_then(|()| fs::write(&new, text))
        .and_then(|()| fs::rename(&new, &profiles))
        .map_err(|source| Error::File { path: profiles.clone(), source })?;
    Ok(vec![
        "--locked".to_owned(),
        format!("--target-dir={}", target.display()),
        format!("--config={}", profiles.display()),
    ])
}

/// One of the other workspaces.
#[derive(Debug)]
pub(crate) struct Other<'a> {
    main: &'a Workspace,
    options: Vec<String>,
    variables: Vec<(&'static str, String)>,
}

impl<'a> Other<'a> {
    pub(crate) fn at(main: &'a Workspace, directory: &str) -> Result<Self> {
        let mut options = vec![format!("--manifest-path={directory}/Cargo.toml")];
        options.extend(shared_build(main)?);
        // Compiling RocksDB takes most of an hour. With these variables its crates expect the library in a
        // directory instead. Clippy links nothing, so the library need not be there.
        let variables = ["ROCKSDB_LIB_DIR", "SNAPPY_LIB_DIR"].map(|name| (name, "/usr/lib".to_owned()));
        Ok(Self { main, options, variables: variables.into() })
    }

    /// Sets a variable for build scripts and tests.
    pub(crate) fn variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.to_owned()));
        self
    }

    /// Runs clippy on all targets of the packages and features that `selection` names.
    pub(crate) fn lint(&self, selection: &[&str]) -> Result<()> {
        self.cargo("clippy", &[selection, &["--all-targets", "--", "--deny", "warnings"]].concat()).run()
    }

    /// Builds and lints the same targets, and runs their tests. `selection` must not need RocksDB.
    pub(crate) fn lint_and_test(&self, selection: &[&str]) -> Result<Tests> {
        self.cargo("build", &[selection, &["--all-targets"]].concat()).with_clippy().run()?;
        self.cargo("test", &[selection, &["--profile=dev", "--no-fail-fast"]].concat())
            .with_clippy()
            .run_tests()
    }

    /// Builds and runs the program that `selection` names.
    pub(crate) fn run(&self, selection: &[&str]) -> Result<()> {
        self.cargo("run", selection).run()
    }

    fn cargo(&self, command: &str, arguments: &[&str]) -> Task {
        let mut line = vec![command];
        line.extend(self.options.iter().map(String::as_str));
        line.extend(arguments);
        self.variables.iter().fold(self.main.cargo(&line), |task, (name, value)| task.variable(name, value))
    }
}
