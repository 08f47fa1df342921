//! The process that measures one group of rows on one store.
//!
//! Invariant: each row reports a sum of the bytes that it has read. A last scan sums the effects of all writes.

use std::fs;
use std::time::Duration;

use pentad_bench_results::{Goal, Heading, Sample, Unit};

use super::keys::KeyKind;
use super::{calls, puts, steady, tables, transactions};
use crate::arguments::ApplicationArguments;
use crate::data::Sum;
use crate::engines::{Setup, StoreResult, Transactional, create_transactional};
use crate::error::{During, Error, Result};
use crate::headline::Group;
use crate::measure::{Meter, flush, wait_for_rest_within};
use crate::outcome::Outcome;

/// The heading of the sizes of Pentad's index.
pub(crate) const INDEX: &str = "index";

/// Pentad begins to sort its rows after two quiet seconds, so a shorter rest would end before that work.
const REST: Duration = Duration::from_secs(4);
/// A store of `--quick` is too small for a sort.
const QUICK_REST: Duration = Duration::from_millis(400);
const BACKGROUND_WORK_MAX: Duration = Duration::from_secs(600);

/// Measures a group, and prints its outcome.
pub(crate) fn perform(arguments: &ApplicationArguments) -> Result<()> {
    fs::create_dir_all(&arguments.directory).map_err(Error::file(&arguments.directory))?;
    let divisor = if arguments.quick { 10 } else { 1 };
    measure(arguments, divisor).during(arguments.engine.name(), arguments.group.name())?.print()
}

/// Divides all numbers of rows and calls by `divisor`.
fn measure(arguments: &ApplicationArguments, divisor: u64) -> StoreResult<Outcome> {
    match arguments.group {
        Group::Steady => steady::measure(arguments.engine, &arguments.directory, divisor),
        Group::Tables => measure_tables(arguments, divisor),
        Group::Application => {
            let outcome = measure_plain_keys(arguments, divisor)?;
            add_puts(arguments, divisor, outcome)
        }
        _ => measure_plain_keys(arguments, divisor),
    }
}

/// Measures the chosen rows of [`puts`], each in a directory of its own.
fn add_puts(arguments: &ApplicationArguments, divisor: u64, mut outcome: Outcome) -> StoreResult<Outcome> {
    for row in puts::ROWS.iter().filter(|row| is_chosen(arguments, row.heading)) {
        let directory = tempfile::tempdir_in(&arguments.directory)?;
        let store = create_transactional(arguments.engine, directory.path(), row.setup)?;
        let mut run = Run { store: &*store, arguments, outcome };
        row.run(&mut run, divisor)?;
        outcome = run.outcome;
    }
    Ok(outcome)
}

fn is_chosen(arguments: &ApplicationArguments, Heading(name, _): Heading) -> bool {
    arguments.only.is_empty() || arguments.only.iter().any(|text| name.contains(text))
}

fn measure_tables(arguments: &ApplicationArguments, divisor: u64) -> StoreResult<Outcome> {
    let table = tables::open(arguments.engine, &arguments.directory)?;
    let mut run = Run { store: &*table, arguments, outcome: Outcome::default() };
    tables::run(&mut run, calls::ROWS / divisor, calls::CALLS / divisor)?;
    let mut sum = Sum::default();
    table.range(0, usize::MAX, &mut sum)?;
    run.outcome.sum(arguments.group.name(), "the rows at the end", sum.number());
    Ok(run.outcome)
}

fn measure_plain_keys(arguments: &ApplicationArguments, divisor: u64) -> StoreResult<Outcome> {
    let group = arguments.group;
    let setup = if group == Group::Transactions { Setup::Durable } else { Setup::Unsynced };
    let store = create_transactional(arguments.engine, &arguments.directory, setup)?;
    let mut run = Run { store: &*store, arguments, outcome: Outcome::default() };
    let rows = calls::ROWS / divisor;
    let calls = calls::CALLS / divisor;
    match group {
        Group::Application => calls::run(&mut run, &KeyKind::Parts, rows, calls)?,
        Group::Paths => calls::run(&mut run, &KeyKind::paths_below(&arguments.paths)?, rows, calls)?,
        Group::Random => calls::run(&mut run, &KeyKind::Random, rows, calls)?,
        Group::Tenfold => calls::run(&mut run, &KeyKind::Parts, 10 * rows, calls)?,
        Group::Urls => calls::run(&mut run, &KeyKind::Urls, 10 * rows, calls)?,
        Group::Transactions => transactions::run(&mut run, transactions::ROWS / divisor)?,
        _ => return Err("this group has a process of another kind".into()),
    }
    let mut sum = Sum::default();
    store.list(b"", usize::MAX, &mut sum)?;
    run.outcome.sum(group.name(), "the rows at the end", sum.number());
    Ok(run.outcome)
}

/// A store, and its figures so far.
pub(super) struct Run<'r, S: ?Sized = dyn Transactional> {
    pub(super) store: &'r S,
    arguments: &'r ApplicationArguments,
    outcome: Outcome,
}

impl Run<'_> {
    /// Puts all earlier writes to this file system on the disk, so that no later row pays for them.
    pub(super) fn flush(&self) -> StoreResult {
        self.store.write_out()?;
        Ok(flush(&self.arguments.directory)?)
    }

    /// Waits until the store's files are on the disk and its threads rest. Fails if they never do.
    pub(super) fn settle(&self) -> StoreResult {
        self.flush()?;
        let rest = if self.arguments.quick { QUICK_REST } else { REST };
        wait_for_rest_within(rest, BACKGROUND_WORK_MAX)?;
        Ok(())
    }
}

impl<S: ?Sized> Run<'_, S> {
    /// Whether `--rows` chooses a row.
    pub(super) fn is_chosen(&self, row: Heading) -> bool {
        is_chosen(self.arguments, row)
    }

    /// Measures a row if it is chosen.
    pub(super) fn row(
        &mut self,
        row: Heading,
        count: u64,
        work: impl FnOnce(&mut Sum) -> StoreResult,
    ) -> StoreResult {
        if self.is_chosen(row) { self.measure(row, count, work) } else { Ok(()) }
    }

    /// Records the rate of `work`, which has `count` calls or rows. The goal is for the speed beside LMDB.
    pub(super) fn measure(
        &mut self,
        Heading(name, goal): Heading,
        count: u64,
        work: impl FnOnce(&mut Sum) -> StoreResult,
    ) -> StoreResult {
        let mut sum = Sum::default();
        let meter = Meter::start()?;
        work(&mut sum)?;
        let rate = count as f64 / meter.stop()?.wall.as_secs_f64();
        let workload = self.arguments.group.name();
        self.outcome.add(Sample { goal, ..Sample::new(workload, name, Unit::PerSecond, rate) });
        self.outcome.sum(workload, name, sum.number());
        Ok(())
    }

    /// Records a size of the index, divided by the number of keys.
    pub(super) fn index_size(&mut self, name: &str, bytes: u64, keys: u64) {
        let sample = Sample::new(INDEX, name, Unit::BytesPerKey, bytes as f64 / keys as f64);
        self.outcome.add(Sample { goal: Goal::Cost, ..sample });
    }
}

#[cfg(test)]
mod tests {
    use pentad_bench_results::Results;

    use super::*;
    use crate::engines::EngineKind;
    use crate::outcome::Collector;

    #[test]
    fn all_stores_give_the_same_answers_in_each_row() {
        for (group, only, rows) in [
            (Group::Application, "", 16),
            (Group::Paths, "list", 5),
            (Group::Urls, "list a prefix", 4),
            (Group::Random, "append", 2),
            (Group::Transactions, "", 13),
            (Group::Tables, "", 5),
        ] {
            let workloads = [group.name().to_owned()];
            let mut collector = Collector::new("test", &workloads);
            for engine in
                EngineKind::ALL.into_iter().filter(|kind| group.runs_on(*kind) && kind.is_built_in())
            {
                let directory = tempfile::tempdir().unwrap();
                let arguments = ApplicationArguments {
                    directory: directory.path().to_owned(),
                    quick: true,
                    paths: concat!(env!("CARGO_MANIFEST_DIR"), "/src").into(),
                    engine,
                    group,
                    only: vec![only.to_owned()],
                };
                let mut results = Results::default();
                collector.add(&mut results, engine, measure(&arguments, 10_000).unwrap()).unwrap();
                assert_eq!(results.rows.len(), rows, "{group:?}");
            }
        }
    }
}
