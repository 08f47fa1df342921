//! A run: in every pass what the machine allows, Pentad, and etcd, in turn; each with data of its own, which goes afterwards.

use std::path::Path;
use std::time::Duration;

use pentad_bench_results::{Latencies, Results, Sample, Unit, show};

use super::bare::{BareService, sync_file, syncs};
use super::d_engine::DEngine;
use super::etcd::{self, Etcd};
use super::load::{Loaded, Operation};
use super::node::runtime;
use super::page::{BASELINES, BOTH, GROUP, LAYOUT, P50, P99, RATE, ROUND_TRIP, SYNC, WRITTEN};
use super::program::Usage;
use super::rows::{Column, Row};
use super::trio::Trio;
use crate::arguments::ClusterArguments;
use crate::error::{Error, Result};
use crate::passes::scratch;
use crate::report::Report;
use crate::workloads::RawFile;

const LOAD: &str = "10,000 keys of 8 bytes, values of 256 bytes, in a closed loop";
const PENTAD: &str = "three nodes in three processes, defaults; the callers of the wire in a process of their \
    own, one `Client` for all";
const ETCD: &str = "three nodes in three processes, defaults; one connection to each; puts and linearizable \
    reads go to the leader, serializable ones to all in turn";
const NO_ETCD: &str =
    "not found on this machine, so its column is missing, and the bars against it have no figure";
const D_ENGINE: &str = "0.2.4 on RocksDB, three nodes in three processes, defaults with longer timeouts and no snapshots; it answers a put \
    before any sync, and a linearizable read from its lease";

/// Runs everything.
pub(crate) fn perform(arguments: &ClusterArguments) -> Result<()> {
    let mut report = Report::new(&arguments.dir)?;
    let out = arguments.out.clone().unwrap_or_else(|| arguments.dir.join("report"));
    let (etcd, runtime, millis) = (etcd::find(), runtime()?, u64::from(arguments.milliseconds));
    let results = &mut report.results;
    results.note("load", &format!("{LOAD}, {millis} ms for each figure"));
    results.note("pentad", PENTAD);
    results.note("etcd", &etcd.as_ref().map_or(NO_ETCD.into(), |(_, version)| format!("{version}, {ETCD}")));
    results.note("d-engine", if arguments.d_engine.is_some() { D_ENGINE } else { "not in this run" });
    for pass in 0..arguments.passes {
        let mut steps: Vec<Step> = vec![Step::Machine, Step::Pentad];
        steps.extend(etcd.is_some().then_some(Step::Etcd));
        steps.extend(arguments.d_engine.is_some().then_some(Step::DEngine));
        // The first step of one pass runs last in the next.
        if pass % 2 == 1 {
            steps.reverse();
        }
        for step in steps {
            eprintln!("cluster, pass {} of {}: {step:?}", pass + 1, arguments.passes);
            let scratch = scratch(&arguments.dir)?;
            let (directory, mut part) = (scratch.path(), Part { millis, results: &mut report.results });
            runtime.block_on(async {
                match (step, &etcd) {
                    (Step::Machine, _) => part.machine().await,
                    (Step::Pentad, _) => part.pentad(directory).await,
                    (Step::Etcd, Some((program, _))) => part.etcd(program, directory).await,
                    (Step::DEngine, _) if let Some(program) = &arguments.d_engine => {
                        part.d_engine(program, directory)
                    }
                    (Step::Etcd | Step::DEngine, _) => Ok(()),
                }
            })?;
            report.save(&out, &LAYOUT)?;
            scratch.close().map_err(Error::file(&arguments.dir))?;
        }
    }
    report.print(&out, &LAYOUT);
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Machine,
    Pentad,
    Etcd,
    DEngine,
}

/// The baselines of the disk and the loopback interface, without other load.
pub(super) struct Limit {
    bare: BareService,
    file: RawFile,
    each: Duration,
    syncs: Latencies,
    round_trips: Latencies,
}

impl Limit {
    pub(super) async fn new(directory: &Path, each: Duration) -> Result<Self> {
        let (bare, file) = (BareService::start().await?, sync_file(directory)?);
        Ok(Self { bare, file, each, syncs: Latencies::default(), round_trips: Latencies::default() })
    }

    pub(super) fn look(&mut self) -> Result<()> {
        self.syncs.append(syncs(&mut self.file, self.each)?);
        self.round_trips.append(self.bare.round_trips(self.each)?);
        Ok(())
    }

    /// The times of a sync and of a round trip.
    pub(super) fn quantiles_us(&mut self, per_mille: usize) -> [f64; 2] {
        [self.syncs.quantile_us(per_mille), self.round_trips.quantile_us(per_mille)]
    }
}

/// One step of one pass.
struct Part<'c> {
    millis: u64,
    results: &'c mut Results,
}

impl Part<'_> {
    async fn machine(&mut self) -> Result<()> {
        let bare = BareService::start().await?;
        for row in Row::ALL.into_iter().filter(|row| Column::Unary.takes(*row)) {
            let before = bare.usage()?;
            let loaded = bare.unary(row.load(self.millis)).await?;
            self.add(Column::Unary, row, loaded, bare.usage()?.since(before));
        }
        Ok(())
    }

    async fn pentad(&mut self, directory: &Path) -> Result<()> {
        let mut trio = Trio::start(directory).await?;
        let mut machine = Limit::new(directory, Duration::from_millis(self.millis / 4)).await?;
        for row in Row::ALL {
            for column in [Column::Embedded, Column::Wire] {
                // The baselines vary with other work on the machine, so the run measures them before and
                // after the load that it compares with them.
                let around = (column, row) == (Column::Embedded, Row::PUT_ONE);
                if around {
                    machine.look()?;
                }
                let load = row.load(self.millis);
                let before = trio.usage()?;
                let loaded = match column {
                    Column::Embedded => trio.embedded(load)?,
                    _ => trio.over_the_wire(load).await?,
                };
                self.add(column, row, loaded, trio.usage()?.since(before));
                if around {
                    machine.look()?;
                }
            }
        }
        for (column, per_mille) in [(P50, 500), (P99, 990)] {
            let [sync, round_trip] = machine.quantiles_us(per_mille);
            for (name, time) in [(SYNC, sync), (ROUND_TRIP, round_trip), (BOTH, sync + round_trip)] {
                let sample = Sample::new(BASELINES, name, Unit::Microseconds, time);
                self.results.add(GROUP, sample.in_column(column));
            }
        }
        trio.finish().await
    }

    async fn etcd(&mut self, program: &Path, directory: &Path) -> Result<()> {
        let etcd = Etcd::start(program, directory).await?;
        for row in Row::ALL.into_iter().filter(|row| Column::Etcd.takes(*row)) {
            let before = etcd.usage()?;
            let loaded = etcd.over_the_wire(row.load(self.millis)).await?;
            self.add(Column::Etcd, row, loaded, etcd.usage()?.since(before));
        }
        Ok(())
    }

    fn d_engine(&mut self, program: &Path, directory: &Path) -> Result<()> {
        let mut cluster = DEngine::start(program, directory)?;
        for row in Row::ALL {
            for column in [Column::DEngineEmbedded, Column::DEngineWire] {
                let before = cluster.usage()?;
                let loaded = cluster.run(row.load(self.millis), column == Column::DEngineEmbedded)?;
                self.add(column, row, loaded, cluster.usage()?.since(before));
            }
        }
        Ok(())
    }

    fn add(&mut self, column: Column, row: Row, loaded: Loaded, usage: Usage) {
        let operations = loaded.operations.max(1) as f64;
        let mut progress = Vec::new();
        let mut add = |name, unit, value| {
            progress.push(format!("{name} {}", show(value, unit)));
            self.results.add(GROUP, Sample::new(&row.name(), name, unit, value).in_column(column.name()));
        };
        add(RATE, Unit::PerSecond, operations / loaded.seconds.max(1e-9));
        add(P50, Unit::Microseconds, loaded.p50_us);
        add(P99, Unit::Microseconds, loaded.p99_us);
        add("processor time", Unit::Microseconds, usage.processor.as_secs_f64() * 1e6 / operations);
        if row.operation == Operation::Put {
            // The usage is that of three replicas.
            add(WRITTEN, Unit::BytesPerKey, usage.written as f64 / 3.0 / operations);
        }
        eprintln!("  {}, {}: {}", column.name(), row.name(), progress.join(", "));
    }
}
