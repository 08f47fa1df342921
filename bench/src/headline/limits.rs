//! `pentad-any` beside the limits of the hardware: a get of the bare limit, and a bare sync.
//!
//! Both rows come from stages of the long workloads.

use pentad_bench_results::{Goal, Heading, Results, Unit};

use super::session::Pass;
use crate::data::{DataSet, Shape, Size};
use crate::engines::EngineKind::{self, Limit, Pentad};
use crate::error::{Error, Result};
use crate::measure::flush;
use crate::outcome::Collector;
use crate::passes::{order, run_stage};
use crate::workloads::{RawKind, Stage};

const READS: Heading = Heading("reads", Goal::None);
const WRITES: Heading = Heading("writes", Goal::None);
const GET: &str = "random get, one thread";
const PUT: &str = "durable put, one thread, p50";

pub(super) fn run(pass: &mut Pass<'_>) -> Result<()> {
    let quick = pass.arguments.quick;
    let data = DataSet { size: Size::V100Half, shape: Shape::Random16, quick, memory_part: None };
    let mut steps = vec![(Pentad, Stage::Durable)];
    for kind in order(&[Pentad, Limit], pass.number) {
        steps.extend([(kind, Stage::Load), (kind, Stage::Read)]);
    }
    let group = data.to_string();
    let workloads = ["W2", "W3"].map(str::to_owned);
    let mut collector = Collector::new(&group, &workloads);
    let mut results = Results::default();
    for (kind, stage) in steps {
        flush(pass.directory)?;
        let outcome = run_stage(kind, stage, data, &pass.directory.join(kind.name()), None)?;
        collector.add(&mut results, kind, outcome)?;
    }

    let figure =
        |kind: EngineKind, workload, name: &str| match results.find(&group, workload, name, kind.name()) {
            Some(row) => Ok(row.first().value),
            None => Err(Error::WrongAnswer(format!("{workload} of {} has no row {name:?}", kind.name()))),
        };
    let get = figure(Pentad, "W3", GET)?;
    let bare_get = figure(Limit, "W3", GET)?;
    pass.samples.push(READS.sample(GET, Unit::PerSecond, get, "the bare limit", Some(bare_get)));
    let put = figure(Pentad, "W2", PUT)?;
    let sync = figure(Pentad, "W2", &format!("{}, p50", RawKind::Allocated.name()))?;
    pass.samples.push(WRITES.sample(PUT, Unit::Microseconds, put, "a bare sync", Some(sync)));
    Ok(())
}
