//! The parts of a pass that all kinds of run share: its directory, the order of the stores, and their processes.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::data::DataSet;
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::measure::{MemoryLimit, flush, free_bytes};
use crate::outcome::Outcome;
use crate::workloads::Stage;

/// Fails unless the disk of `directory` has `needed` free bytes.
pub(crate) fn check_space(directory: &Path, needed: u64) -> Result<()> {
    let free = free_bytes(directory)?;
    if free >= needed {
        return Ok(());
    }
    Err(Error::Space { path: directory.to_owned(), free: free >> 20, needed: needed >> 20 })
}

/// An empty directory inside `directory`, on a disk without pending writes.
pub(crate) fn scratch(directory: &Path) -> Result<TempDir> {
    flush(directory)?;
    tempfile::Builder::new().prefix("run-").tempdir_in(directory).map_err(Error::file(directory))
}

/// The order of the stores in a pass. The first one runs last in the next pass, and none always follows the same one.
pub(crate) fn order(engines: &[EngineKind], pass: u32) -> Vec<EngineKind> {
    let mut order = engines.to_vec();
    order.rotate_left(usize::try_from(pass / 2).unwrap_or(0) % engines.len());
    if pass % 2 == 1 {
        order.reverse();
    }
    order
}

/// The command that starts this program again, with its data in `directory`.
pub(crate) fn this_program(subcommand: &str, directory: &Path, quick: bool) -> Result<Command> {
    let program = env::current_exe()
        .map_err(|error| Error::System { what: "the path of this program", reason: error.to_string() })?;
    let mut command = Command::new(program);
    command.arg(subcommand).arg("--directory").arg(directory).args(quick.then_some("--quick"));
    command.stdin(Stdio::null()).stderr(Stdio::inherit());
    Ok(command)
}

/// Runs the process for `work`, and parses its answer.
pub(crate) fn answer<T: DeserializeOwned>(command: &mut Command, work: &str) -> Result<T> {
    let output = command.output().map_err(Error::file(command.get_program().as_ref()))?;
    if !output.status.success() {
        return Err(Error::Child { work: work.to_owned(), status: output.status.to_string() });
    }
    // A library may print something of its own; the answer is the last line.
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().last().unwrap_or_default();
    serde_json::from_str(line).map_err(Error::json(format!("the answer for {work}")))
}

/// Starts this program again for one stage.
pub(crate) fn run_stage(
    kind: EngineKind,
    stage: Stage,
    data: DataSet,
    directory: &Path,
    limit: Option<&MemoryLimit>,
) -> Result<Outcome> {
    let mut command = this_program("stage", directory, data.quick)?;
    command.args(["--engine", kind.name()]).args(["--stage", &stage.to_string()]);
    command.args(["--size", data.size.name()]).args(["--shape", data.shape.name()]);
    if let Some((limit, part)) = limit.zip(data.memory_part) {
        command.arg("--group").arg(limit.directory()).args(["--memory-part", &part.to_string()]);
    }
    answer(&mut command, &format!("{} ({stage}, {data})", kind.name()))
}
