//! Installs published programs for Redis and runs them on Pentad, or measures a node beside Redis.
//!
//! Invariant: the programs and their interpreters go into `target/redis`. The libraries have pinned versions, so
//! no new release fails a check.

use std::path::Path;
use std::{env, fs};

use clap::Args;

use crate::commands::{interop, test};
use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;
use crate::workspaces::Other;

const SOURCES: &str = "interop/clients/redis-programs";

/// The options of `redis`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Measure an optimised node beside Redis instead; the machine should be idle
    #[arg(long)]
    bench: bool,
}

/// Runs all programs.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { bench: false })
}

/// Runs the programs, or the measurement. The variable `PENTAD` names a command that is already built.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    interop::install_needs(&["clients".to_owned()])?;
    let command = if arguments.bench && env::var_os("PENTAD").is_none() {
        workspace.cargo(&["build", "--release", "--locked", "--bin", "pentad"]).run()?;
        workspace.target().join("release/pentad").display().to_string()
    } else {
        test::command(workspace, "PENTAD")?
    };
    let (clients, package) =
        (Other::at(workspace, "interop")?.variable("PENTAD", &command), "--package=pentad-interop-clients");
    if arguments.bench {
        clients.run(&[package, "--bin=redis_speed"])?;
        return Ok("measured".to_owned());
    }
    let home = workspace.target().join("redis");
    install(&workspace.root().join(SOURCES), &home)?;
    clients.run(&[package, "--bin=redis_programs", "--", &home.to_string_lossy()])?;
    Ok("the programs work on Redis, on one node and on three".to_owned())
}

/// Copies the sources, because Node.js looks for libraries beside a program, and runs their installer.
fn install(sources: &Path, home: &Path) -> Result<()> {
    let copy = || {
        fs::create_dir_all(home)?;
        for entry in fs::read_dir(sources)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), home.join(entry.file_name()))?;
            }
        }
        Ok(())
    };
    copy().map_err(|source| Error::File { path: home.to_owned(), source })?;
    Task::program("bash", &["install"]).directory(home).run()
}
