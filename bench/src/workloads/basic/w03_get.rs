//! W3: random gets of keys that exist, from one thread and from two.
//!
//! The workload first reads every key once, in load order. This pass warms caches and page tables equally for
//! all stores. It also measures the first access to a value, including checksums and page faults.

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use crate::data::{DataSet, Keys, Random, Sum};
use crate::engines::{Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, evict};
use crate::outcome::{Outcome, Unit};

/// More gets than this show nothing new.
const GETS_MAX: u64 = 1_000_000;

/// `opening` is the time that the open of `engine` took.
pub(crate) fn run<E: Engine>(
    engine: &E,
    data: DataSet,
    opening: Duration,
    outcome: &mut Outcome,
) -> Result<()> {
    let gets = data.entries().min(GETS_MAX);
    let all = data.keys(data.load_order());
    let meter = Meter::start()?;
    let sum = get_all(engine, &all)?;
    let spent = meter.stop()?;
    let row = "first get of every key after opening, in the order of the load";
    outcome.rate("W3", row, data.entries(), spent, Some(sum.number()));
    // Some stores read their data in the open, others at the first get.
    let together = (opening + spent.wall).as_secs_f64() * 1e3;
    outcome.figure("W3", "the open and these gets together", Unit::Milliseconds, together);
    drop(all);

    let draws = |seed| data.keys(Random::new(seed).draws(gets, data.entries()));
    let [one, two] = [draws(1), draws(2)];
    let meter = Meter::start()?;
    let sum = get_all(engine, &one)?;
    let alone = meter.stop()?;
    outcome.rate("W3", "random get, one thread", gets, alone, Some(sum.number()));

    let barrier = Barrier::new(3);
    let (spent, sums) = thread::scope(|scope| -> Result<_> {
        let run = |keys| {
            let barrier = &barrier;
            scope.spawn(move || {
                barrier.wait();
                get_all(engine, keys)
            })
        };
        let threads = [run(&one), run(&two)];
        let meter = Meter::start()?;
        barrier.wait();
        let sums =
            threads.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        Ok((meter.stop()?, sums))
    })?;
    let [first, second] = sums;
    let sum = Sum::join(&[first?, second?]);
    outcome.rate("W3", "random get, two threads together", gets * 2, spent, Some(sum.number()));
    let share = alone.wall.as_secs_f64() / spent.wall.as_secs_f64();
    outcome.figure("W3", "two threads: each against one alone", Unit::ShareMoreIsBetter, share);
    Ok(())
}

/// The first seconds after a reboot. The open counts, because some stores read all their data in it.
pub(crate) fn cold<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let gets = place.data.entries().min(GETS_MAX) / 4;
    let keys = place.data.keys(Random::new(3).draws(gets, place.data.entries()));
    evict(&place.directory)?;
    let meter = Meter::start()?;
    let engine = E::open(place)?;
    let sum = get_all(&engine, &keys)?.number();
    outcome.rate("W3", "open and random gets, with an empty page cache", gets, meter.stop()?, Some(sum));
    Ok(engine.close()?)
}

/// Gets every key, all of which exist.
pub(crate) fn get_all<E: Engine>(engine: &E, keys: &Keys) -> Result<Sum> {
    let reader = engine.reader()?;
    let mut sum = Sum::default();
    for key in keys.iter() {
        if !reader.get(key, &mut sum)? {
            return Err(missing(key));
        }
    }
    Ok(sum)
}

/// A key that was written is not there.
pub(crate) fn missing(key: &[u8]) -> Error {
    Error::WrongAnswer(format!("the key {} was written and is not there", key.escape_ascii()))
}
