//! Runs nodes and clients of a release together with those of this tree.

use clap::Args;

use crate::commands::build;
use crate::compat;
use crate::error::{Error, Result};
use crate::files::text;
use crate::programs::Kind;
use crate::run::Task;
use crate::workspace::Workspace;

const UNOPTIMISED_ENGINE: &str = "--config=profile.dev.package.pentad-engine.opt-level=0";

/// The two versions.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The commit to upgrade from [default: the last release]
    #[arg(long, value_name = "COMMIT")]
    release: Option<String>,
    /// A built command to upgrade from
    #[arg(long, value_name = "FILE", conflicts_with = "release", value_parser = absolute)]
    old: Option<String>,
    /// A built command to upgrade to
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    new: Option<String>,
}

/// The tests run in another directory.
fn absolute(path: &str) -> Result<String> {
    let found = std::fs::canonicalize(path).map_err(|source| Error::File { path: path.into(), source })?;
    Ok(text(&found)?.to_owned())
}

/// Builds the commands that are not given, and runs the tests.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let old = match (&arguments.old, &arguments.release) {
        (Some(old), _) => old.clone(),
        (None, Some(commit)) => build(workspace, commit)?,
        (None, None) => build(workspace, &compat::last_release(workspace)?)?,
    };
    let new = arguments.new.clone().map_or_else(|| build::command(workspace, "PENTAD_COMMAND"), Ok)?;
    let version = Task::program(&old, &["--version"]).answer()?;
    let tests = build::program(workspace, Kind::Test, "upgrade")?.test(&["--nocapture"]);
    let tests = tests.variable("PENTAD_OLD", &old).variable("PENTAD_NEW", &new).run_tests()?;
    Ok(format!("from {}: {}", version.trim(), tests.note()))
}

/// Builds the command of `revision` under `target/releases`, unoptimised and without Lua. Returns its path.
fn build(workspace: &Workspace, revision: &str) -> Result<String> {
    let git = |arguments: &[&str]| Task::program("git", arguments).directory(workspace.root()).answer();
    let commit = &git(&["rev-parse", "--verify", &format!("{revision}^{{commit}}")])?[..12];
    let (prefix, archive) = (format!("releases/{commit}/"), workspace.target().join("release.tar"));
    git(&["archive", "--prefix", &prefix, "--output", text(&archive)?, commit])?;
    // The files get the time of the commit, so a second run builds nothing.
    Task::program("tar", &["--extract", "--file", text(&archive)?]).directory(workspace.target()).run()?;
    // In a shared target directory, cargo would take the crates of one tree for those of the other.
    let build = ["build", "--locked", "--no-default-features", "--target-dir=target", UNOPTIMISED_ENGINE];
    let tree = workspace.target().join(prefix);
    Task::cargo(&build).directory(&tree).variable("PENTAD_COMMIT", commit).run()?;
    Ok(text(&tree.join("target/debug/pentad"))?.to_owned())
}
