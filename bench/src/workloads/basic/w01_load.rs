//! W1: an empty store is filled in batches of a thousand, with one sync at the end, which counts.

use super::w05_ranges;
use crate::engines::{Engine, Place};
use crate::error::Result;
use crate::measure::{Meter, wait_until_idle, warm};
use crate::outcome::Outcome;
use crate::workloads::batches;

pub(crate) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let data = place.data;
    let order = data.load_order();
    let (keys, values) = (data.keys(order.iter().copied()), data.values());

    let engine = E::open(place)?;
    let meter = Meter::start()?;
    batches::put_all(&engine, &keys, |at| values.get(order[at], 0))?;
    engine.sync()?;
    outcome.rate("W1", "load in batches of 1,000, one sync at the end", data.entries(), meter.stop()?, None);

    wait_until_idle()?;
    if data.memory_part.is_none() {
        warm(&place.directory)?;
    }
    w05_ranges::after_load(&engine, data, outcome)?;
    Ok(engine.close()?)
}
