//! `pentad-any` beside the engine, LMDB, redb, fjall and RocksDB. Each store runs the short workload in a process
//! of its own.
//!
//! Invariant: the order of the stores changes from pass to pass, and all must read the same bytes.

use std::fs;

use pentad_bench_results::{Goal, Heading, Results, Sample};

use super::session::Pass;
use crate::data::{DataSet, Shape, Size};
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::measure::flush;
use crate::outcome::Collector;
use crate::passes::{order, run_stage};
use crate::workloads::{SHORT, SHORT_MIXED, SHORT_ROWS, Stage};

pub(super) const NO_ROCKSDB: &str =
    "the program was built without RocksDB; set `ROCKSDB_LIB_DIR`, or name `rocksdb` in `--engines`";

pub(super) fn run(pass: &mut Pass<'_>) -> Result<()> {
    let quick = pass.arguments.quick;
    let data = DataSet { size: Size::V100Half, shape: Shape::Random16, quick, memory_part: None };
    let mut kinds = pass.arguments.engines()?;
    kinds.retain(|kind| !matches!(kind, EngineKind::Limit | EngineKind::SimdRDrive));
    let (group, workloads) = (data.to_string(), [SHORT, "W8"].map(str::to_owned));
    let (mut collector, mut results) = (Collector::new(&group, &workloads), Results::default());
    for kind in order(&kinds, pass.number) {
        let directory = pass.directory.join(kind.name());
        for stage in [Stage::Short, Stage::Open] {
            flush(pass.directory)?;
            let outcome = run_stage(kind, stage, data, &directory, None)?;
            collector.add(&mut results, kind, outcome)?;
        }
        fs::remove_dir_all(&directory).map_err(Error::file(&directory))?;
    }
    let rows = SHORT_ROWS.map(|name| (name, SHORT, name));
    for (name, workload, row) in rows.into_iter().chain([("open", "W8", "open after closing")]) {
        let find = |kind: EngineKind| results.find(&group, workload, row, kind.name()).map(|row| row.first());
        let &Sample { unit, value, .. } = find(EngineKind::Pentad).expect("Pentad is in every run");
        for &kind in &kinds[1..] {
            let has_goal = (name, kind) == (SHORT_MIXED, EngineKind::RocksDb);
            let heading = Heading(name, if has_goal { Goal::AtLeast(1.1) } else { Goal::None });
            pass.samples.push(heading.sample(name, unit, value, kind.name(), find(kind).map(|it| it.value)));
        }
    }
    pass.note_versions(&kinds);
    for kind in [EngineKind::Lmdb, EngineKind::Redb, EngineKind::Fjall, EngineKind::RocksDb] {
        if !kind.is_built_in() {
            pass.missing(NO_ROCKSDB);
        } else if !kinds.contains(&kind) {
            pass.missing(&format!("`--engines` does not name {}", kind.name()));
        }
    }
    Ok(())
}
