//! A store that is larger than memory (`--memory-part`): a load, reads, a compaction, short runs, an open after
//! a kill, and steady overwrites. Keys are made as they are needed, so the whole limit belongs to the store.
//!
//! A B-tree would take hours for a random load under the limit. So the load has a time limit, and a stage
//! without a limit of memory adds the missing rows. Each kind of read runs for a fixed time.
//!
//! Invariant: an overwrite puts the value that its row has already, so every stage can check the same values.

use std::time::{Duration, Instant};

use super::batches::BATCH_ROWS;
use crate::data::{DataSet, Random, Sum, Values};
use crate::engines::{Ability, Direction, Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, Traffic, allocated_bytes, evict, wait_until_idle};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "large";
/// The time limit of the load, in microseconds for each row.
const LOAD_MICROS: u64 = 5;
/// Long rows get this many nanoseconds for each byte instead.
const LOAD_NANOS_PER_BYTE: u64 = 15;
/// The keys and values in a commit of the stage that is not measured.
const FILL_BYTES: u64 = 24 << 20;
const READ_TIME: Duration = Duration::from_secs(3);
/// The keys and values that a short run writes. An overwrite commits as many bytes at a time.
const RUN_BYTES: u64 = 348_000;
/// Enough runs that a store which saves its indexes only now and then has to do so.
const SHORT_RUNS: u64 = 200;
/// A process writes as much as this many short runs before its kill.
const RUNS_BEFORE_KILL: u64 = 30;
/// The steady overwrites end when they have written twice the data, or after this time.
const OVERWRITE_TIME: Duration = Duration::from_secs(30);

/// The time and the disk traffic of a piece of work, in all threads.
struct Cost {
    begun: Instant,
    before: Traffic,
}

impl Cost {
    fn start() -> Result<Self> {
        Ok(Self { begun: Instant::now(), before: Traffic::so_far()? })
    }

    /// Reports the average of `count` repetitions.
    fn report(self, row: &str, count: u64, outcome: &mut Outcome) -> Result<()> {
        let milliseconds = self.begun.elapsed().as_secs_f64() * 1e3;
        outcome.figure(WORKLOAD, row, Unit::Milliseconds, milliseconds / count as f64);
        let after = Traffic::so_far()?;
        let traffic =
            [("read", after.read - self.before.read), ("written", after.written - self.before.written)];
        for (direction, bytes) in traffic {
            outcome.figure(
                WORKLOAD,
                &format!("{row}: {direction}"),
                Unit::Bytes,
                bytes as f64 / count as f64,
            );
        }
        Ok(())
    }
}

/// Loads until the store is full or the time is over.
pub(super) fn load<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let (data, engine) = (place.data, E::open(place)?);
    let (begun, before, meter) = (Instant::now(), Traffic::so_far()?, Meter::start()?);
    let time_for_rows = Duration::from_micros(LOAD_MICROS * data.entries());
    let deadline =
        begun + time_for_rows.max(Duration::from_nanos(LOAD_NANOS_PER_BYTE * data.logical_bytes()));
    let rows = put_from(&engine, data, 0, BATCH_ROWS as u64, || Instant::now() < deadline)?;
    outcome.rate(WORKLOAD, "load", rows, meter.stop()?, None);
    let share = rows as f64 / data.entries() as f64;
    outcome.figure(WORKLOAD, "rows loaded in time ÷ all rows", Unit::ShareMoreIsBetter, share);
    engine.close()?;
    let written =
        (Traffic::so_far()?.written - before.written) as f64 / (share * data.logical_bytes() as f64);
    outcome.figure(WORKLOAD, "load: written ÷ keys and values", Unit::ShareLessIsBetter, written);
    Ok(())
}

/// Adds the rows that [`load`] had no time for.
pub(super) fn fill<E: Engine>(place: &Place) -> Result<()> {
    let (data, engine) = (place.data, E::open(place)?);
    let (mut loaded, mut missing) = (0, data.entries());
    while loaded < missing {
        let middle = loaded.midpoint(missing);
        if engine.reader()?.get(data.keys([middle]).get(0), &mut Sum::default())? {
            loaded = middle + 1;
        } else {
            missing = middle;
        }
    }
    if loaded < data.entries() {
        put_from(&engine, data, loaded, FILL_BYTES / row_bytes(data), || true)?;
        wait_until_idle()?;
    }
    Ok(engine.close()?)
}

fn row_bytes(data: DataSet) -> u64 {
    data.logical_bytes() / data.entries()
}

/// Puts the rows from `next` on while `goes_on` says so, and syncs. Returns the number of rows in the store.
fn put_from(
    engine: &impl Engine,
    data: DataSet,
    mut next: u64,
    batch: u64,
    goes_on: impl Fn() -> bool,
) -> Result<u64> {
    let values = data.values();
    while next < data.entries() && goes_on() {
        let numbers = next..data.entries().min(next + batch);
        next = numbers.end;
        let keys = data.keys(numbers.clone());
        engine.put_batch(&Vec::from_iter(keys.iter().zip(numbers.map(|number| values.get(number, 0)))))?;
    }
    engine.sync()?;
    Ok(next)
}

/// Opens the store with an empty page cache, and gets rows.
pub(super) fn read<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let (data, values) = (place.data, place.data.values());
    let disk = allocated_bytes(&place.directory)? as f64 / data.logical_bytes() as f64;
    outcome.figure(WORKLOAD, "disk ÷ keys and values", Unit::ShareLessIsBetter, disk);
    evict(&place.directory)?;
    let cost = Cost::start()?;
    let engine = E::open(place)?;
    cost.report("open", 1, outcome)?;
    let reader = engine.reader()?;
    let mut random = Random::new(17);
    let mut draw = || random.below(data.entries());
    for row in ["random get, first seconds", "random get, next seconds"] {
        repeat(row, outcome, || {
            let (number, mut sum, mut expected) = (draw(), Sum::default(), Sum::default());
            expected.add(values.get(number, 0));
            let is_found = reader.get(data.keys([number]).get(0), &mut sum)?;
            Ok(u64::from(is_found && sum == expected))
        })?;
    }
    repeat("get of an absent key", outcome, || {
        Ok(u64::from(!reader.get(data.absent_keys([draw()]).get(0), &mut Sum::default())?))
    })?;
    drop(reader);
    Ok(engine.close()?)
}

/// Opens the store with an empty page cache, and reads ranges. `state` says what has happened to the store.
pub(super) fn read_ranges<E: Engine>(place: &Place, state: &str, outcome: &mut Outcome) -> Result<()> {
    if let Some(reason) = E::lacks(Ability::Order) {
        outcome.skip(WORKLOAD, &format!("{state}: ranges"), reason);
        return Ok(());
    }
    let data = place.data;
    evict(&place.directory)?;
    let cost = Cost::start()?;
    let engine = E::open(place)?;
    let reader = engine.reader()?;
    let mut random = Random::new(18);
    let mut scan = |direction, rows| {
        let mut sum = Sum::default();
        let start = data.keys([random.below(data.entries())]);
        let found = reader.scan(Some(start.get(0)), direction, rows, &mut sum);
        std::hint::black_box(sum);
        Ok(found?)
    };
    scan(Direction::Forward, 100)?;
    cost.report(&format!("{state}: open and first range"), 1, outcome)?;
    for (row, direction, rows) in [
        ("ranges of 100 rows, forward", Direction::Forward, 100),
        ("ranges of 100 rows, backward", Direction::Backward, 100),
        ("ranges of 100,000 rows, forward", Direction::Forward, 100_000),
        ("ranges of 100,000 rows, backward", Direction::Backward, 100_000),
    ] {
        repeat(&format!("{state}: {row}"), outcome, || scan(direction, rows))?;
    }
    drop(reader);
    Ok(engine.close()?)
}

/// Compacts the whole store, from an empty page cache.
pub(super) fn compact<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    evict(&place.directory)?;
    let mut engine = E::open(place)?;
    let cost = Cost::start()?;
    engine.compact()?;
    engine.close()?;
    cost.report("full compaction", 1, outcome)
}

/// Opens the store with an empty page cache, overwrites a few rows and closes it, many times.
pub(super) fn run_briefly<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    const ROW: &str = "open, overwrite 348 KB and close";
    if let Some(reason) = E::lacks(Ability::Reopen) {
        outcome.skip(WORKLOAD, ROW, reason);
        return Ok(());
    }
    let mut overwriter = Overwriter::new(place.data, 19);
    let cost = Cost::start()?;
    for _ in 0..SHORT_RUNS {
        evict(&place.directory)?;
        let engine = E::open(place)?;
        overwriter.commit(&engine)?;
        engine.sync()?;
        engine.close()?;
    }
    cost.report(ROW, SHORT_RUNS, outcome)
}

/// Overwrites some rows and leaves the store open, so that the end of the process takes it down.
pub(super) fn overwrite_and_leave<E: Engine>(place: &Place) -> Result<()> {
    let mut overwriter = Overwriter::new(place.data, 20);
    let engine = E::open(place)?;
    for _ in 0..RUNS_BEFORE_KILL {
        overwriter.commit(&engine)?;
    }
    std::mem::forget(engine);
    Ok(())
}

/// Opens the store after [`overwrite_and_leave`], and then overwrites random rows without a pause.
pub(super) fn overwrite_steadily<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let data = place.data;
    evict(&place.directory)?;
    let cost = Cost::start()?;
    let engine = E::open(place)?;
    cost.report("open after a kill", 1, outcome)?;

    let mut overwriter = Overwriter::new(place.data, 21);
    let mut rows = 0;
    let mut disk_bytes_max = 0;
    let mut longest_commit = Duration::ZERO;
    let cost = Cost::start()?;
    while rows < 2 * data.entries() && cost.begun.elapsed() < OVERWRITE_TIME {
        let begun = Instant::now();
        rows += overwriter.commit(&engine)?;
        longest_commit = longest_commit.max(begun.elapsed());
        disk_bytes_max = disk_bytes_max.max(allocated_bytes(&place.directory)?);
    }
    engine.sync()?;
    cost.report("steady overwrite of a row", rows, outcome)?;
    let longest_ms = longest_commit.as_secs_f64() * 1e3;
    outcome.figure(WORKLOAD, "steady overwrites: longest commit", Unit::Milliseconds, longest_ms);
    let share = rows as f64 / data.entries() as f64;
    outcome.figure(WORKLOAD, "steady overwrites: rows ÷ all rows", Unit::ShareMoreIsBetter, share);
    let disk = disk_bytes_max as f64 / data.logical_bytes() as f64;
    outcome.figure(WORKLOAD, "steady overwrites: peak disk ÷ keys and values", Unit::ShareLessIsBetter, disk);
    Ok(engine.close()?)
}

/// Overwrites random rows.
struct Overwriter {
    data: DataSet,
    values: Values,
    random: Random,
}

impl Overwriter {
    fn new(data: DataSet, seed: u64) -> Self {
        Self { data, values: data.values(), random: Random::new(seed) }
    }

    /// Commits [`RUN_BYTES`] of rows, and returns their number.
    fn commit(&mut self, engine: &impl Engine) -> Result<u64> {
        let entries = self.data.entries();
        let rows = RUN_BYTES / row_bytes(self.data);
        let numbers = Vec::from_iter((0..rows).map(|_| self.random.below(entries)));
        let keys = self.data.keys(numbers.iter().copied());
        let values = numbers.iter().map(|number| self.values.get(*number, 0));
        engine.put_batch(&Vec::from_iter(keys.iter().zip(values)))?;
        Ok(rows)
    }
}

/// Repeats `read` for a fixed time. It returns the number of its rows, or 0 for a wrong answer.
fn repeat(row: &str, outcome: &mut Outcome, mut read: impl FnMut() -> Result<u64>) -> Result<()> {
    let (before, begun, meter, mut rows) = (Traffic::so_far()?, Instant::now(), Meter::start()?, 0);
    while begun.elapsed() < READ_TIME {
        match read()? {
            0 => return Err(Error::WrongAnswer(row.to_owned())),
            found => rows += found,
        }
    }
    outcome.rate(WORKLOAD, row, rows, meter.stop()?, None);
    let bytes = (Traffic::so_far()?.read - before.read) as f64 / rows as f64;
    outcome.figure(WORKLOAD, &format!("{row}: read from the disk for each row"), Unit::BytesPerKey, bytes);
    Ok(())
}
