//! A run of the long workloads: starts one process for each stage of each store, alternates their order, and hands the outcomes to the report.
//!
//! Invariants: one store works at a time, and what was written before it starts is on the disk; the data is removed
//! afterwards, also after a failure.

use std::fs;
use std::time::Instant;

use super::page::LAYOUT;
use crate::arguments::RunArguments;
use crate::data::DataSet;
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::measure::{MemoryLimit, flush};
use crate::outcome::{Collector, Outcome};
use crate::passes::{check_space, order, run_stage, scratch};
use crate::report::Report;
use crate::stage::settings;
use crate::workloads::{Position, Stage};

/// Up to this many bytes of keys and values, all stores keep their data through a pass, so that the stages of different
/// stores follow each other closely. Larger data sets run one store after the other, or they would push each other out of
/// the page cache.
const TOGETHER_BYTES_MAX: u64 = 1 << 29;

/// Runs everything that the arguments ask for.
pub(crate) fn perform(arguments: &RunArguments) -> Result<()> {
    let (engines, workloads) = (arguments.engines()?, arguments.workloads()?);
    let (data_sets, passes) = (arguments.data_sets(), arguments.passes.unwrap_or(3));
    let plan: Vec<(DataSet, Vec<Stage>)> = data_sets
        .iter()
        .enumerate()
        .map(|(at, data)| {
            let position = if at == 0 && !arguments.add { Position::First } else { Position::Later };
            (*data, Stage::needed(&workloads, *data, position))
        })
        .filter(|(_, stages)| !stages.is_empty())
        .collect();
    if plan.is_empty() {
        return Err(Error::Usage("none of these workloads runs on these data sets".to_owned()));
    }
    let (mut report, out) = (Report::new(&arguments.dir)?, arguments.out());
    for (data, _) in &plan {
        check_space(&arguments.dir, needed_bytes(*data, &engines))?;
    }
    report.machine.sample_processors().map_err(Error::Report)?;
    let scratch = scratch(&arguments.dir)?;
    if arguments.add {
        report.resume(&out, &LAYOUT, passes)?;
    }
    if passes > 0 {
        data_sets.iter().for_each(|data| report.results.forget(&data.to_string()));
        for kind in &engines {
            let version = kind.version().unwrap_or_else(|| "this repository".to_owned());
            report.results.note(kind.name(), &format!("{version}; {}", settings(*kind)));
        }
    }
    for (data, stages) in &plan {
        let group = data.to_string();
        let mut collector = Collector::new(&group, &workloads);
        let limit =
            data.memory_part.map(|part| MemoryLimit::make(allowed_bytes(*data, part, stages))).transpose()?;
        let mut failed: Vec<EngineKind> = Vec::new();
        for pass in 0..passes {
            let order = order(&engines, pass);
            let steps: Vec<(EngineKind, Stage)> = if data.logical_bytes() <= TOGETHER_BYTES_MAX {
                stages.iter().flat_map(|stage| order.iter().map(|kind| (*kind, *stage))).collect()
            } else {
                order.iter().flat_map(|kind| stages.iter().map(|stage| (*kind, *stage))).collect()
            };
            for (at, (kind, stage)) in steps.iter().enumerate() {
                let directory = scratch.path().join(kind.name());
                if failed.contains(kind) {
                    continue;
                }
                let begun = Instant::now();
                flush(scratch.path())?;
                let limit = limit.as_ref().filter(|_| *stage != Stage::LargeFill);
                let outcome = match run_stage(*kind, *stage, *data, &directory, limit) {
                    Err(error @ Error::Child { .. }) if *stage == Stage::LargeLoad => {
                        let mut outcome = Outcome::default();
                        outcome.skip("large", "load", &error.to_string());
                        outcome
                    }
                    // A store that needs more than it may take is killed; the others go on.
                    Err(error @ Error::Child { .. }) if limit.is_some() => {
                        eprintln!("{error}; {} is left out from here on", kind.name());
                        failed.push(*kind);
                        continue;
                    }
                    outcome => outcome?,
                };
                let pass = pass + 1;
                let seconds = begun.elapsed().as_secs_f64();
                eprintln!("{data}, pass {pass} of {passes}: {stage} on {} took {seconds:.1} s", kind.name());
                collector.add(&mut report.results, *kind, outcome)?;
                report.save(&out, &LAYOUT)?;
                let last_of_store = !steps[at + 1..]
                    .iter()
                    .any(|(other, next)| other == kind && next.store() == stage.store());
                if last_of_store {
                    let store = directory.join(stage.store());
                    fs::remove_dir_all(&store).map_err(Error::file(&store))?;
                }
            }
        }
    }
    report.print(&out, &LAYOUT);
    scratch.close().map_err(Error::file(&arguments.dir))
}

/// The memory limit of a stage: a part of the keys and values, the memory of the program itself, and its
/// copies of all keys in two orders if a stage makes them.
fn allowed_bytes(data: DataSet, part: u64, stages: &[Stage]) -> u64 {
    const PROGRAM_BYTES: u64 = 16 << 20;
    let values = data.entries() * data.value_bytes() as u64;
    let keys = data.logical_bytes().saturating_sub(values);
    let holds_keys = stages.iter().any(|stage| stage.store() != "large");
    data.logical_bytes() / part + PROGRAM_BYTES + if holds_keys { 2 * keys } else { 0 }
}

fn needed_bytes(data: DataSet, engines: &[EngineKind]) -> u64 {
    let times = |kind: &EngineKind| match kind {
        // They keep every version.
        EngineKind::Limit | EngineKind::SimdRDrive => 4,
        EngineKind::Redb => 8,
        _ => 5,
    };
    let rows = engines.iter().map(|kind| times(kind) * data.logical_bytes());
    if data.logical_bytes() <= TOGETHER_BYTES_MAX { rows.sum::<u64>() } else { rows.max().unwrap_or(0) }
}
