//! Remembers which checks have passed on exactly the current files, so that a second `ci` does not repeat
//! them.
//!
//! A check keeps no record if it fails, is interrupted or skips a test, or if a file changes while it runs. A
//! failure of the matching task, such as `cargo xtask crash`, removes the record too.
//!
//! Invariant: a record exists only if the last run of its check passed and skipped no test. It is valid only
//! for the same contents of all files that git tracks or would add, the same compiler, and the same
//! environment variables for tests. Without git, all checks run.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::error::{Error, Result};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// Prefixes of variables that affect the build, or the length or the verdict of tests.
const STEERING: &[&str] = &[
    "CARGO_BUILD_",
    "CARGO_ENCODED_",
    "CARGO_PROFILE_",
    "CLIPPY_",
    "INSTA_",
    "LOOM_",
    "PENTAD",
    "PROPTEST_",
    "PYTEST_",
    "RUST",
];

/// The records for the files as they were when this value was made.
#[derive(Debug)]
pub(crate) struct Passed {
    root: PathBuf,
    folder: PathBuf,
    state: Option<String>,
}

impl Passed {
    /// The records for the current state.
    pub(crate) fn of(workspace: &Workspace) -> Self {
        Self::at(workspace.root(), workspace.target())
    }

    /// The records in `target` for the repository at `root`.
    pub(crate) fn at(root: &Path, target: &Path) -> Self {
        Self { root: root.to_owned(), folder: target.join("ci-passed"), state: state(root) }
    }

    /// The note of `check`, if it has passed on these files.
    pub(crate) fn note(&self, check: &str) -> Option<String> {
        let record = fs::read_to_string(self.folder.join(check)).ok()?;
        let (state, note) = record.split_once('\n')?;
        (state == self.state.as_deref()?).then(|| note.to_owned())
    }

    /// Runs `check` and records a complete pass. The old record goes first, so that it does not outlive an
    /// interrupted run either.
    pub(crate) fn renew(&self, check: &str, run: impl FnOnce() -> Result<String>) -> Result<String> {
        self.forget(check)?;
        let note = run()?;
        // If a file has changed meanwhile, the check may have seen either version.
        if let Some(before) = &self.state
            && !Tests::has_skips(&note)
            && state(&self.root).as_ref() == Some(before)
            && let Err(error) = fs::create_dir_all(&self.folder)
                .and_then(|()| fs::write(self.folder.join(check), format!("{before}\n{note}")))
        {
            println!("the next `cargo xtask ci` will repeat `{check}`: {}: {error}", self.folder.display());
        }
        Ok(note)
    }

    /// Removes the record of `check`.
    pub(crate) fn forget(&self, check: &str) -> Result<()> {
        let path = self.folder.join(check);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::File { path, source }),
            _ => Ok(()),
        }
    }
}

/// A hash of all files, the compiler and the variables.
fn state(root: &Path) -> Option<String> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let files = Task::program("git", &list).directory(root).answer().ok()?;
    let compiler = Task::program("rustc", &["-vV"]).directory(root).answer().ok()?;
    let mut hasher = DefaultHasher::new();
    compiler.hash(&mut hasher);
    let mut variables: Vec<_> = std::env::vars_os()
        .filter(|(name, _)| STEERING.iter().any(|start| name.to_string_lossy().starts_with(start)))
        .collect();
    variables.sort();
    variables.hash(&mut hasher);
    for file in files.split_terminator('\0') {
        file.hash(&mut hasher);
        // A deleted but uncommitted file is listed too, and its absence is part of the state.
        fs::read(root.join(file)).ok().hash(&mut hasher);
    }
    Some(format!("{:016x}", hasher.finish()))
}
