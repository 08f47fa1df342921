//! A store that is larger than memory (`--memory-part`): load, open, gets and ranges. Keys are made as they are
//! needed, so the whole limit belongs to the store.
//!
//! A B-tree would take hours for a random load under the limit. So the load has a time limit, and a stage
//! without a limit of memory adds the missing rows. Each kind of read runs for a fixed time.

use std::time::{Duration, Instant};

use super::batches::BATCH_ROWS;
use crate::data::{DataSet, Random, Sum};
use crate::engines::{Ability, Direction, Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, Traffic, allocated_bytes, evict, wait_until_idle};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "large";
/// The time limit of the load, in microseconds for each row.
const LOAD_MICROS: u64 = 5;
/// Rows in a commit of the stage that is not measured.
const FILL_ROWS: u64 = 200_000;
const READ_TIME: Duration = Duration::from_secs(3);

/// Loads until the store is full or the time is over.
pub(super) fn load<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let (data, engine) = (place.data, E::open(place)?);
    let (begun, before, meter) = (Instant::now(), Traffic::so_far()?, Meter::start()?);
    let deadline = begun + Duration::from_micros(LOAD_MICROS * data.entries());
    let rows = put_from(&engine, data, 0, BATCH_ROWS as u64, || Instant::now() < deadline)?;
    outcome.rate(WORKLOAD, "load", rows, meter.stop()?, None);
    let share = rows as f64 / data.entries() as f64;
    outcome.figure(WORKLOAD, "rows loaded in time ÷ all rows", Unit::ShareMoreIsBetter, share);
    let work = wait_until_idle()?.as_secs_f64() * 1e3;
    outcome.figure(WORKLOAD, "background work after the load", Unit::Milliseconds, work);
    engine.close()?;
    let written =
        (Traffic::so_far()?.written - before.written) as f64 / (share * data.logical_bytes() as f64);
    outcome.figure(WORKLOAD, "bytes written by both ÷ keys and values", Unit::ShareLessIsBetter, written);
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
        put_from(&engine, data, loaded, FILL_ROWS, || true)?;
        wait_until_idle()?;
    }
    Ok(engine.close()?)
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

/// Opens the store with an empty page cache, and reads it.
pub(super) fn read<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let (data, values) = (place.data, place.data.values());
    let disk = allocated_bytes(&place.directory)? as f64 / data.logical_bytes() as f64;
    outcome.figure(WORKLOAD, "disk ÷ keys and values", Unit::ShareLessIsBetter, disk);
    evict(&place.directory)?;
    let begun = Instant::now();
    let engine = E::open(place)?;
    outcome.figure(WORKLOAD, "open", Unit::Milliseconds, begun.elapsed().as_secs_f64() * 1e3);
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
    for (row, direction, rows) in [
        ("ranges of 100 rows, forward", Direction::Forward, 100),
        ("ranges of 100 rows, backward", Direction::Backward, 100),
        ("ranges of 100,000 rows, forward", Direction::Forward, 100_000),
        ("ranges of 100,000 rows, backward", Direction::Backward, 100_000),
    ] {
        match E::lacks(Ability::Order) {
            Some(reason) => outcome.skip(WORKLOAD, row, reason),
            None => repeat(row, outcome, || {
                let mut sum = Sum::default();
                let found = reader.scan(Some(data.keys([draw()]).get(0)), direction, rows, &mut sum);
                std::hint::black_box(sum);
                Ok(found?)
            })?,
        }
    }
    drop(reader);
    Ok(engine.close()?)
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
