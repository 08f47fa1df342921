//! Prepares a run of published programs for Redis or etcd.
//!
//! Invariant: the programs and their interpreters go into `target`. They have pinned versions, so no new release
//! fails a check.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs, thread};

use crate::commands::build;
use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;

/// The files that decide what is installed.
const RECIPE: [&str; 3] = ["install", "requirements.txt", "package-lock.json"];

/// The path of `pentad`. The variable `PENTAD` names a command that is already built.
pub(crate) fn command(workspace: &Workspace) -> Result<String> {
    build::command(workspace, "PENTAD")
}

/// The path of a release build of `pentad`, unless the variable `PENTAD` names another command.
pub(crate) fn optimised_command(workspace: &Workspace) -> Result<String> {
    if env::var_os("PENTAD").is_some() {
        return command(workspace);
    }
    workspace.cargo(&["build", "--release", "--locked", "--bin", "pentad"]).run()?;
    Ok(workspace.target().join("release/pentad").display().to_string())
}

/// Installs the programs for a protocol, unless they are up to date, and returns their directory.
pub(crate) fn install(workspace: &Workspace, protocol: &str) -> Result<PathBuf> {
    let home = workspace.target().join(protocol);
    let (marker, failed) = (home.join("installed"), |source| Error::File { path: home.clone(), source });
    // Node.js looks for libraries beside a program, so the sources go there too.
    let copy = || {
        fs::create_dir_all(&home)?;
        for entry in fs::read_dir(workspace.root().join(format!("interop/clients/{protocol}-programs")))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), home.join(entry.file_name()))?;
            }
        }
        RECIPE
            .iter()
            .map(|name| home.join(name))
            .filter(|path| path.exists())
            .map(fs::read_to_string)
            .collect::<std::io::Result<String>>()
    };
    let recipe = copy().map_err(failed)?;
    if !fs::read_to_string(&marker).is_ok_and(|installed| installed == recipe) {
        fs::write(&marker, "").map_err(failed)?;
        // Downloads fail now and then.
        let attempt = |pause| {
            thread::sleep(Duration::from_secs(pause));
            Task::program("bash", &["install"]).directory(&home).run()
        };
        attempt(0).or_else(|_| attempt(5)).or_else(|_| attempt(30))?;
        fs::write(&marker, recipe).map_err(failed)?;
    }
    Ok(home)
}
