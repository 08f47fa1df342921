//! Values that compress: generated JSON documents of about 1 KB, without compression and with LZ4.

use std::fmt::Write;

use super::basic::w03_get;
use super::batches;
use crate::data::Random;
use crate::engines::{Engine, Place};
use crate::error::Result;
use crate::measure::{Meter, allocated_bytes, wait_until_idle};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "documents";

/// An order with ten items. The names of the fields repeat, and the numbers are random.
fn document(number: u64) -> String {
    const STATES: [&str; 4] = ["ordered", "packed", "shipped", "returned"];
    let mut random = Random::new(number);
    let mut text = format!(r#"{{"order":{number},"customer":"{:016x}","items":["#, random.bits());
    for _ in 0..10 {
        let (article, count, cents) = (random.below(100_000), 1 + random.below(9), random.below(50_000));
        let state = STATES[random.below(4) as usize];
        write!(text, r#"{{"article":"A-{article:05}","quantity":{count},"price":{{"cents":{cents},"#)
            .expect("text");
        write!(text, r#""currency":"EUR"}},"state":"{state}"}},"#).expect("text");
    }
    text.pop();
    text + "]}"
}

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let row = |name| format!("{name}, {}", if place.compressed { "LZ4" } else { "no compression" });
    if place.compressed && !E::COMPRESSES {
        outcome.skip(WORKLOAD, &row("load"), "has no compression");
        return Ok(());
    }
    let count = place.data.entries() / 2;
    let (keys, values) = (place.data.keys(0..count), Vec::from_iter((0..count).map(document)));
    let engine = E::open(place)?;
    let meter = Meter::start()?;
    batches::put_all(&engine, &keys, |at| values[at].as_bytes())?;
    engine.sync()?;
    outcome.rate(WORKLOAD, &row("load"), count, meter.stop()?, None);
    wait_until_idle()?;

    let wanted = place.data.keys(Random::new(3).draws(count / 2, count));
    let meter = Meter::start()?;
    let sum = w03_get::get_all(&engine, &wanted)?.number();
    outcome.rate(WORKLOAD, &row("random get"), count / 2, meter.stop()?, Some(sum));
    engine.close()?;

    let logical = keys.total_bytes() as f64 + values.iter().map(String::len).sum::<usize>() as f64;
    let disk = allocated_bytes(&place.directory)? as f64 / logical;
    outcome.figure(WORKLOAD, &row("disk ÷ keys and values"), Unit::ShareLessIsBetter, disk);
    Ok(())
}
