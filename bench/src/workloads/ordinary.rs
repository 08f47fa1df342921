//! A program as a new user writes it: one process loads, reads at once, and overwrites, with the plain calls.
//!
//! W1 to W6 use the fastest calls of each store, on warm caches, after reopening. Here the first pass counts too.

use super::basic::w03_get;
use super::batches;
use crate::data::{Random, Sum};
use crate::engines::{Ability, Direction, Engine, Place, Reader};
use crate::error::Result;
use crate::measure::Meter;
use crate::outcome::Outcome;

const WORKLOAD: &str = "ordinary";
const GETS_MAX: u64 = 500_000;
const RANGES: u64 = 5_000;

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let (data, values) = (place.data, place.data.values());
    let engine = E::open(place)?;
    let write = |row, order: Vec<u64>, version, outcome: &mut Outcome| -> Result<()> {
        let keys = data.keys(order.iter().copied());
        let meter = Meter::start()?;
        batches::put_all(&engine, &keys, |at| values.get(order[at], version))?;
        engine.sync()?;
        outcome.rate(WORKLOAD, row, data.entries(), meter.stop()?, None);
        Ok(())
    };
    write("load", data.load_order(), 0, outcome)?;
    for (seed, pass) in [(1, "first pass"), (2, "second pass")] {
        let mut random = Random::new(seed);
        let keys = data.keys(random.draws(data.entries().min(GETS_MAX), data.entries()));
        let meter = Meter::start()?;
        let sum = w03_get::get_all(&engine, &keys)?.number();
        outcome.rate(WORKLOAD, &format!("random get, {pass}"), keys.len() as u64, meter.stop()?, Some(sum));

        let keys = data.keys(random.draws(RANGES, data.entries()));
        let starts: Vec<_> = keys.iter().map(Some).collect();
        for (name, starts, direction, rows_max) in [
            ("whole scan", &[None][..], Direction::Forward, usize::MAX),
            ("ranges of 100 rows, forward", &starts, Direction::Forward, 100),
            ("ranges of 100 rows, backward", &starts, Direction::Backward, 100),
        ] {
            let row = format!("{name}, {pass}");
            if let Some(reason) = E::lacks(Ability::Order) {
                outcome.skip(WORKLOAD, &row, reason);
                continue;
            }
            let (mut reader, mut sum, mut rows) = (engine.reader()?, Sum::default(), 0);
            let meter = Meter::start()?;
            for start in starts {
                rows += reader.scan(*start, direction, rows_max, &mut sum)?;
            }
            outcome.rate(WORKLOAD, &row, rows, meter.stop()?, Some(sum.number()));
        }
    }
    write("overwrite", Random::new(6).permutation(data.entries()), 1, outcome)?;
    engine.close()
}
