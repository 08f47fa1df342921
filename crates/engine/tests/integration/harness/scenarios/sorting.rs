//! Sorts of cold segments, with readers beside them, and power cuts and failures within them.

use pentad_engine::{Durability, Store};

use super::{accept_fault, after_failure, finish, random_fault, world_of};
use crate::harness::program::{Mix, step};
use crate::harness::readers::Reader;
use crate::harness::request::{Change, End, Request};
use crate::harness::stop::Stop;
use crate::harness::world::{Cut, World};

/// Fills an open store, so that the next maintenance sorts it in several runs. The log deletes a key of a
/// compacted segment that the sort leaves alone.
pub(crate) fn scatter(world: &mut World) -> Result<(), Stop> {
    let put = |key: String| Change::Put {
        value: key.repeat(3).into_bytes().into(),
        key: key.into_bytes(),
        end: End::Never,
    };
    world.commit(&Request::of(Durability::Os, (0..40).map(|n| put(format!("cold {n}"))).collect()))?;
    world.prune(world.past.sequence() + 1)?;
    world.compact()?;
    world.commit(&Request::delete(Durability::Os, "cold 7"))?;
    for _ in 0..7 {
        let rows = (0..45).map(|_| put(format!("row {:04}", world.rng.below(5000)))).collect();
        world.commit(&Request::of(Durability::Os, rows))?;
    }
    world.prune(world.past.sequence() + 1)
}

/// A sort that ends, fails, or is cut, and random work after it.
pub(crate) fn sorting(seed: u64) {
    let (mut world, _) = world_of(seed);
    world.segment_bytes = 4096;
    let must = |result: Result<(), Stop>| result.unwrap_or_else(|stop| panic!("seed {seed}: {stop}"));
    must(world.open());
    must(scatter(&mut world));
    must(
        Reader::snapshot(world.store(), world.past.sequence(), world.state())
            .map(|reader| world.readers.push(reader))
            .map_err(Stop::from),
    );
    let doomed = world.state().keyed.keys().rev().step_by(30).map(|key| Change::Delete { key: key.clone() });
    must(world.commit(&Request::of(Durability::Os, doomed.collect())));
    let sort = |world: &mut World| world.rearrange("maintain", Store::maintain);
    match seed % 4 {
        0 => {
            must(sort(&mut world));
            let stats = world.store().stats();
            assert!(stats.compaction_written_bytes > stats.compacted_bytes * 3 / 2, "seed {seed}: no runs");
            world.check();
        }
        1 => {
            let mut fault = random_fault(&mut world.rng);
            fault.nth = 1 + fault.nth % 8;
            world.disk.inject(fault);
            sort(&mut world).unwrap_or_else(|stop| accept_fault(&world, &fault, &stop));
            world.disk.take_faults();
            after_failure(&mut world);
        }
        _ => {
            let operations = world.rng.below(70);
            world.power_off_after(operations);
            sort(&mut world).unwrap_or_else(|stop| world.accept_if_off(&stop));
        }
    }
    world.cut(Cut::Power);
    world.check_files();
    must(world.open());
    (0..10).for_each(|_| must(step(&mut world, Mix::ALL)));
    finish(&mut world);
}
