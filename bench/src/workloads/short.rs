//! The workload of the headline: a load, gets, ranges, two threads and durable puts, in a few seconds.
//!
//! Invariant: the loaded store stays for the stage that opens it.

use std::fs;
use std::time::{Duration, Instant};

use super::basic::{w03_get, w05_ranges};
use super::{batches, mixed};
use crate::data::Random;
use crate::engines::{Direction, Durability, Engine, Place};
use crate::error::{Error, Result};
use crate::measure::{Latencies, Meter, flush, wait_for_rest};
use crate::outcome::{Outcome, Unit};

pub(crate) const NAME: &str = "short";
pub(crate) const MIXED: &str = "two threads that read and write";
pub(crate) const ROWS: [&str; 5] = ["load", "get", "ranges of 100", MIXED, "durable put"];

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let [load, get, ranges, two_threads, durable] = ROWS;
    let (data, rows) = (place.data, place.data.entries());
    let (keys, values) = (data.keys(0..rows), data.values());
    let draws = |seed, count| data.keys(Random::new(seed).draws(count, rows));

    let engine = E::open(place)?;
    let meter = Meter::start()?;
    batches::put_all(&engine, &keys, |at| values.get(at as u64, 0))?;
    engine.sync()?;
    outcome.rate(NAME, load, rows, meter.stop()?, None);
    wait_for_rest(Duration::from_millis(400))?;
    w03_get::get_all(&engine, &keys)?;

    let random = draws(1, rows / 5);
    let meter = Meter::start()?;
    let sum = w03_get::get_all(&engine, &random)?;
    outcome.rate(NAME, get, rows / 5, meter.stop()?, Some(sum.number()));

    let reader = engine.reader()?;
    // The first ranges only warm the store up.
    w05_ranges::read_ranges(&reader, &draws(4, rows / 250), Direction::Forward)?;
    let (count, spent, sum) = w05_ranges::read_ranges(&reader, &draws(5, rows / 100), Direction::Forward)?;
    outcome.rate(NAME, ranges, count, spent, Some(sum.number()));
    drop(reader);

    let (spent, sum) = mixed::two_threads(&engine, data, rows / 10, 50, 0)?;
    outcome.rate(NAME, two_threads, rows / 5, spent, Some(sum.number()));
    engine.close()?;

    let directory = place.directory.with_file_name("durable");
    fs::create_dir(&directory).map_err(Error::file(&directory))?;
    let engine = E::open(&Place { directory, durability: Durability::Durable, ..place.clone() })?;
    let (keys, mut times) = (data.keys(0..rows / 500), Latencies::default());
    flush(&place.directory)?;
    for (at, key) in (0..).zip(keys.iter()) {
        let begun = Instant::now();
        engine.put_durable(key, values.get(at, 0))?;
        times.push(begun.elapsed());
    }
    outcome.figure(NAME, durable, Unit::Microseconds, times.quantile_us(500));
    w03_get::get_all(&engine, &keys)?;
    Ok(engine.close()?)
}
