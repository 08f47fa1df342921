//! The engine beside LMDB, redb, fjall and RocksDB. Each store runs the short workload in a process of its own.
//!
//! Invariant: the order of the stores changes from pass to pass, and all must read the same bytes.

use std::fs;

use super::results::{Goal, Heading};
use super::session::Pass;
use crate::data::{DataSet, Shape, Size};
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::measure::flush;
use crate::report::Collected;
use crate::session::{order, run_stage};
use crate::workloads::{SHORT, SHORT_MIXED, SHORT_ROWS, Stage};

pub(super) const NO_ROCKSDB: &str =
    "the program was built without RocksDB; set `ROCKSDB_LIB_DIR`, or name `rocksdb` in `--engines`";

pub(super) fn run(pass: &mut Pass<'_>) -> Result<()> {
    let quick = pass.arguments.quick;
    let data = DataSet { size: Size::V100Half, shape: Shape::Random16, quick, memory_part: None };
    let mut kinds = pass.arguments.engines()?;
    kinds.retain(|kind| !matches!(kind, EngineKind::Limit | EngineKind::SimdRDrive));
    let mut collected = Collected::default();
    for kind in order(&kinds, pass.number) {
        let directory = pass.directory.join(kind.name());
        for (stage, workload) in [(Stage::Short, SHORT), (Stage::Open, "W8")] {
            flush(pass.directory)?;
            let outcome = run_stage(pass.arguments, kind, stage, data, &directory, None)?;
            collected.add(data, kind, &[workload.to_owned()], outcome)?;
        }
        fs::remove_dir_all(&directory).map_err(Error::file(&directory))?;
    }
    // The first row of W8 is the time of the open.
    for (name, row) in SHORT_ROWS.into_iter().chain(["open"]).zip(&collected.sets()[0].rows) {
        let ours = row.median(EngineKind::Pentad).expect("Pentad is in every run");
        for &kind in &kinds[1..] {
            let has_goal = (name, kind) == (SHORT_MIXED, EngineKind::RocksDb);
            let heading = Heading(name, if has_goal { Goal::AtLeast(1.1) } else { Goal::None });
            pass.samples.push(heading.sample(name, row.unit, ours, kind.name(), row.median(kind)));
        }
    }
    pass.notes.push(Vec::from_iter(kinds.iter().filter_map(|kind| kind.version())).join(", "));
    for kind in [EngineKind::Lmdb, EngineKind::Redb, EngineKind::Fjall, EngineKind::RocksDb] {
        if !kind.is_built_in() {
            pass.missing(NO_ROCKSDB);
        } else if !kinds.contains(&kind) {
            pass.missing(&format!("`--engines` does not name {}", kind.name()));
        }
    }
    Ok(())
}
