//! The error type of the tasks. Every variant names the action and its object, so `main` only has to print
//! it.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why a task has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A program could not be started. It may not be installed.
    #[error("`{command}` could not be started: {source}")]
    Start { command: String, source: io::Error },
    /// A program ran and failed. Its own output is shown above.
    #[error("`{command}` ended with {status}")]
    Failed { command: String, status: ExitStatus },
    /// A program that ran beside others has failed. `last_lines` is the end of its output, which theirs may bury.
    #[error("`{command}` ended with {status}")]
    FailedApart { command: String, status: ExitStatus, last_lines: String },
    /// A program whose output was needed has failed.
    #[error("`{command}` ended with {status}: {output}")]
    Answer { command: String, status: ExitStatus, output: String },
    /// A program exceeded its time limit and was stopped.
    #[error("`{command}` did not end within {seconds} s and was stopped")]
    Timeout { command: String, seconds: u64 },
    /// The output of a program could not be read or forwarded.
    #[error("the output of `{command}` could not be forwarded: {source}")]
    Output { command: String, source: io::Error },
    /// A test run matched no test, so it proves nothing.
    #[error("`{command}` ran no test at all, so it proved nothing: were the tests renamed or removed?")]
    NoTest { command: String },
    /// A check has skipped tests, and `ci --all` allows none.
    #[error("no test may be skipped here (.ci/install installs the programs that they need): {note}")]
    Skipped { note: String },
    /// A planted defect was not reported, so a run without reports would prove nothing.
    #[error("the defect in `{test}` was not reported by the {tool} sanitizer")]
    Unnoticed { test: &'static str, tool: &'static str },
    /// One of our own checks has findings, which were printed line by line.
    #[error("{check}: {count} finding(s), listed above")]
    Findings { check: &'static str, count: usize },
    /// `cargo metadata` has failed.
    #[error("cargo metadata: {0}")]
    Metadata(#[from] cargo_metadata::Error),
    /// `cargo metadata` did not return something that was requested.
    #[error("cargo metadata gave no {0}")]
    MissingMetadata(&'static str),
    /// A file could not be read, or a directory could not be created.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The machine lacks a requirement.
    #[error("{requirement} is missing: {remedy}")]
    Missing { requirement: String, remedy: String },
    /// There is no fuzz target with this name.
    #[error("there is no fuzz target `{name}`; there are {known}")]
    NoTarget { name: String, known: String },
    /// A fuzz target failed on an input, which was saved.
    #[error(
        "the fuzz target `{target}` failed on {file}, as shown above\n  to run it again: cargo xtask fuzz {target} --input {file}\n  \
         when it is fixed: copy the file into fuzz/corpus/{target}, and write a regression test"
    )]
    FuzzFinding { target: String, file: String },
    /// A check of `ci` has failed. The failure and its remedy were printed.
    #[error("the check `{step}` failed, {left} check(s) after it were not run")]
    Step { step: &'static str, left: usize },
}
