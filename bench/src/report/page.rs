//! Writes the results of the long workloads: tables to the terminal and to a file, and JSON.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::collected::{Collected, Set};
use super::{tables, targets};
use crate::arguments::RunArguments;
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::machine::Machine;

/// Everything, for programs.
#[derive(Serialize)]
struct Results<'a> {
    machine: &'a Machine,
    sets: &'a [Set],
}

/// The machine-readable results of an earlier run.
#[derive(Deserialize)]
pub(crate) struct Earlier {
    pub(crate) machine: Machine,
    pub(crate) sets: Vec<Set>,
}

/// Reads what an earlier run has left in the output directory.
pub(crate) fn earlier(arguments: &RunArguments) -> Result<Earlier> {
    let path = arguments.out().join("results.json");
    let text = fs::read_to_string(&path).map_err(Error::file(&path))?;
    serde_json::from_str(&text).map_err(|source| Error::Json { what: path.display().to_string(), source })
}

/// Writes what there is so far for programs, so that a run that is interrupted after hours has not been for nothing.
pub(crate) fn write_results(
    arguments: &RunArguments,
    machine: &Machine,
    collected: &Collected,
) -> Result<PathBuf> {
    let out = arguments.out();
    fs::create_dir_all(&out).map_err(Error::file(&out))?;
    let results = Results { machine, sets: collected.sets() };
    let json = serde_json::to_string(&results)
        .map_err(|source| Error::Json { what: "the results".to_owned(), source })?;
    write(&out.join("results.json"), &format!("{json}\n"))?;
    Ok(out)
}

/// Writes the report of a run.
pub(crate) fn write_report(arguments: &RunArguments, machine: &Machine, collected: &Collected) -> Result<()> {
    let engines: Vec<EngineKind> = machine.engines.iter().map(|(kind, ..)| *kind).collect();
    let out = write_results(arguments, machine, collected)?;
    let text = head(machine) + &body(collected) + &tables::all(collected, &engines);
    write(&out.join("tables.md"), &text)?;
    println!("{text}\nWritten to {}: results.json, tables.md.", out.display());
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(Error::file(path))
}

/// The machine, as the beginning of a table.
pub(crate) fn machine_lines(machine: &Machine) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &str| writeln!(text, "| {name} | {value} |").expect("text");
    line("", "");
    line("---", "---");
    line("processor", &format!("{}, {} of them", machine.processor, machine.processors));
    line("memory", &format!("{} MiB", machine.memory_mib));
    line("file system", &machine.file_system);
    line("kernel", &format!("Linux {}", machine.kernel));
    line("compiler", &machine.rustc);
    line("Pentad", &format!("commit {}", machine.commit));
    let busy = format!("{:.2} at the start, {:.2} at the end", machine.load_start, machine.load_end);
    line("load of the machine over a minute", &busy);
    text
}

/// Machine, versions, settings.
fn head(machine: &Machine) -> String {
    let mut text = machine_lines(machine);
    text.push('\n');
    for (kind, version, settings) in &machine.engines {
        let version = version.as_deref().unwrap_or("this repository");
        writeln!(text, "- **{}** ({version}): {settings}", kind.name()).expect("text");
    }
    text.push('\n');
    text
}

/// The targets, and how to read the tables.
fn body(collected: &Collected) -> String {
    let mut text = String::new();
    let targets = targets::table(collected);
    if !targets.is_empty() {
        let meant_for = "The bars are meant for the full sizes: in a tenth of the entries, one segment outweighs all of them.";
        writeln!(text, "### Targets\n\n{meant_for}\n\n{targets}").expect("text");
    }
    writeln!(text, "### How to read the tables\n\n{}\n", tables::HOW_TO_READ).expect("text");
    text
}
