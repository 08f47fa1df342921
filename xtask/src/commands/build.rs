//! Builds the programs of the main workspace, with clippy as the compiler.
//!
//! Invariant: all tasks with one scope select the same packages and features, so cargo compiles each crate once.

use std::path::PathBuf;
use std::{env, fs};

use crate::error::{Error, Result};
use crate::programs::{self, Kind, Program};
use crate::run::Task;
use crate::workspace::Workspace;

/// `ci` sets this variable for the checks that run side by side. They then take the programs of its build, and
/// do not wait for cargo's lock.
pub(crate) const BUILT: &str = "XTASK_BUILT";

/// The crates and features of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The command and the crates for a directory. Nothing is optimised, and Lua is left out.
    Quick,
    /// The whole workspace, with buckets and an optimised engine.
    All,
}

const QUICK: &[&str] = &[
    "--profile=dev",
    "--no-default-features",
    "--package=pentad",
    "--package=pentad-any",
    "--package=pentad-core",
    "--package=pentad-engine",
    "--package=pentad-keyspace",
    "--package=pentad-local-backend",
];
const WORKSPACE: &[&str] = &[
    "--profile=test",
    "--workspace",
    "--features=pentad-object-backend/s3,pentad-object-backend/gcs,pentad-object-backend/azure",
    // Each further unit optimises its own copies of the inlined functions.
    "--config=profile.test.package.pentad-engine.codegen-units=1",
];
const BUCKETS: &str = "--features=pentad-any/s3,pentad/s3,pentad/gcs,pentad/azure";
/// Test programs with tasks of their own. Neither `cargo test` nor `--all-targets` includes them.
pub(super) const APART: [&str; 4] = ["chaos", "crash", "soak", "upgrade"];

impl Scope {
    /// A cargo command on these crates.
    pub(crate) fn cargo(self, workspace: &Workspace, line: &[&str]) -> Task {
        let selection = if self == Self::Quick { QUICK } else { &[WORKSPACE, &[BUCKETS]].concat() };
        workspace.cargo(&[line, &["--locked"], selection].concat()).with_clippy()
    }

    /// The check of `ci`.
    pub(super) fn check(self, workspace: &Workspace) -> Result<String> {
        let tests = self.programs(workspace)?.into_iter().filter(|program| program.kind == Kind::Test);
        Ok(format!("{} test programs", tests.count()))
    }

    /// Builds all programs.
    pub(super) fn programs(self, workspace: &Workspace) -> Result<Vec<Program>> {
        if self == Self::Quick {
            return self.targets(workspace, &[&["--tests"]]);
        }
        if env::var_os(BUILT).is_none() {
            // All targets first, because the command alone is a chain of crates that leaves a processor idle.
            self.cargo(workspace, &["build", "--keep-going", "--all-targets"]).run()?;
            // With an example, the dependencies have the features of the tests.
            let build = ["build", "--locked", "--bin=pentad", "--example=anywhere"];
            workspace.cargo(&[&build, WORKSPACE].concat()).with_clippy().run()?;
            let path = without_buckets(workspace);
            fs::copy(path.with_file_name("pentad"), &path).map_err(|source| Error::File { path, source })?;
        }
        // Beside `--all-targets` or `--tests`, cargo ignores the name of a test.
        let apart = APART.map(|name| ["--test", name]);
        self.targets(workspace, &[&["--all-targets"], apart.as_flattened()])
    }

    /// Builds at least these targets, with one call of cargo for each selection.
    pub(super) fn targets(self, workspace: &Workspace, selections: &[&[&str]]) -> Result<Vec<Program>> {
        let path = workspace.target().join("built.json");
        let failed = |source| Error::File { path: path.clone(), source };
        if env::var_os(BUILT).is_none() {
            let mut messages = String::new();
            for &targets in selections {
                self.cargo(workspace, &[&["build", "--keep-going"], targets].concat()).run()?;
                messages += &self
                    .cargo(workspace, &[&["build", "--message-format=json"], targets].concat())
                    .answer()?;
            }
            fs::write(&path, messages).map_err(failed)?;
        }
        fs::read(&path).and_then(|messages| programs::read(&messages)).map_err(failed)
    }
}

/// A copy of the command as it is built by default, for the test of its refusals.
pub(super) fn without_buckets(workspace: &Workspace) -> PathBuf {
    workspace.target().join("debug/pentad-without-buckets")
}

/// Builds one program of [`Scope::All`].
pub(super) fn program(workspace: &Workspace, kind: Kind, name: &'static str) -> Result<Program> {
    let target = match kind {
        Kind::Test => ["--test", name],
        Kind::Example => ["--example", name],
        // A test brings the command, with the features of all tests.
        Kind::Command => ["--test", "chaos"],
    };
    let mut built = Scope::All.targets(workspace, &[&target])?.into_iter();
    built.find(|program| program.kind == kind && program.name == name).ok_or(Error::MissingMetadata(name))
}

/// The path of `pentad` for tests outside the workspace: the value of `variable`, or else a new build.
pub(crate) fn command(workspace: &Workspace, variable: &str) -> Result<String> {
    let path = match env::var(variable) {
        Ok(path) => workspace.root().join(path),
        Err(_) => program(workspace, Kind::Command, "pentad")?.path,
    };
    Ok(path.to_string_lossy().into_owned())
}
