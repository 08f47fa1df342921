//! `pentad-any` beside the engine, LMDB, redb, fjall and RocksDB, in the workloads of [`crate::application`].
//!
//! Invariant: the order of the stores changes from pass to pass, and all must read the same bytes.

use pentad_bench_results::{Goal, Results, Sample};

use super::session::{Group, Pass};
use crate::application::INDEX;
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::outcome::Collector;
use crate::passes::{answer, check_space, order, scratch, this_program};

/// The largest store of the large groups.
const SPACE_BYTES: u64 = 10 << 30;

pub(super) fn run(pass: &mut Pass<'_>, group: Group, only: &[&str]) -> Result<()> {
    let arguments = pass.arguments;
    if matches!(group, Group::Tenfold | Group::Urls | Group::Transactions | Group::Steady) && !arguments.quick
    {
        check_space(pass.directory, SPACE_BYTES)?;
    }
    let mut kinds = arguments.engines()?;
    kinds.retain(|kind| group.runs_on(*kind));
    let workloads = [group.name(), INDEX].map(str::to_owned);
    let mut collector = Collector::new(group.name(), &workloads);
    let mut results = Results::default();
    for kind in order(&kinds, pass.number) {
        let directory = scratch(pass.directory)?;
        let mut command = this_program("application", directory.path(), arguments.quick)?;
        command.arg("--paths").arg(&arguments.paths).args([kind.name(), group.name()]).args(only);
        collector.add(&mut results, kind, answer(&mut command, kind.name())?)?;
        directory.close().map_err(Error::file(pass.directory))?;
    }
    if group == Group::Steady {
        pass.samples.extend(results.rows.into_iter().flat_map(|row| row.samples));
    } else {
        add_ratios(pass, &results, &kinds[1..]);
    }
    pass.note_versions(&kinds);
    if group == Group::Paths {
        pass.notes.push(format!("the files below `{}`", arguments.paths.display()));
    }
    Ok(())
}

/// Adds each of Pentad's samples once for each rival.
fn add_ratios(pass: &mut Pass<'_>, results: &Results, rivals: &[EngineKind]) {
    let samples = results.rows.iter().map(|row| row.first());
    for ours in samples.filter(|sample| sample.column == EngineKind::Pentad.name()) {
        let ours = ours.clone().in_column("");
        if ours.heading == INDEX {
            pass.samples.push(ours);
        } else if rivals.is_empty() {
            pass.samples.push(Sample { goal: Goal::None, ..ours });
        } else {
            pass.samples.extend(rivals.iter().map(|rival| beside(&ours, *rival, results)));
        }
    }
}

/// Adds the figure of a rival to Pentad's sample.
fn beside(ours: &Sample, rival: EngineKind, results: &Results) -> Sample {
    let group = &ours.heading;
    let theirs = results.find(group, group, &ours.name, rival.name()).map(|row| row.first().value);
    let goal = match rival {
        EngineKind::Lmdb => ours.goal,
        EngineKind::Engine => Goal::AtLeast(0.9),
        _ => Goal::None,
    };
    Sample { rival: rival.name().to_owned(), theirs, goal, ..ours.clone() }
}
