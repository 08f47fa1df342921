//! A store that compacts while writes keep arriving, so that a crash finds pending compactions.
//!
//! Invariant: after every cut, the open uses a checkpoint. An open from the whole log finds the same content.

use pentad_engine::env::Clock;
use pentad_engine::env::sim::SimDisk;
use pentad_engine::{Batch, Store};

use super::{accept_fault, after_failure, finish, random_fault, world_of};
use crate::harness::program::{Mix, step};
use crate::harness::stop::Stop;
use crate::harness::world::{Cut, STORE, World};

/// A copy of a disk without its checkpoints.
pub(crate) fn without_checkpoints(disk: &SimDisk) -> SimDisk {
    let mut image = disk.image();
    image.retain(|path, _| path.extension().is_none_or(|extension| extension != "checkpoint"));
    SimDisk::from_image(0, &image)
}

/// An open world with a checkpoint, in which several compactions fit between two checkpoints.
fn busy_world(seed: u64) -> (World, Mix) {
    let (mut world, mix) = world_of(seed);
    world.checkpoint_bytes = 8192 << world.rng.below(4);
    world.window = 1 + world.rng.below(6);
    world.open().and_then(|()| world.checkpoint()).unwrap_or_else(|stop| panic!("seed {seed}: {stop}"));
    (world, Mix { maintenance: seed % 2, ..mix })
}

fn work(world: &mut World, mix: Mix) -> Result<(), Stop> {
    for _ in 0..world.rng.below(20) {
        (0..4).try_for_each(|_| step(world, mix))?;
        world.rearrange("maintain while busy", Store::maintain_while_busy)?;
    }
    Ok(())
}

/// Opens the world after a cut, and a copy of it without checkpoints. Both must agree with the model.
fn open_both_ways(world: &mut World) {
    let disk = without_checkpoints(&world.disk);
    let mut bare = World::on(world.rng.bits(), disk, world.past.clone(), world.clock.wall_ns());
    (bare.window, bare.probes) = (world.window, world.probes.clone());
    world.check_files();
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    bare.open().unwrap_or_else(|stop| panic!("{}, without checkpoints: {stop}", world.context()));
    assert_eq!(bare.past.sequence(), world.past.sequence(), "{}", world.context());
}

/// Kills and power cuts between and within the operations.
pub(crate) fn cuts(seed: u64) {
    let (mut world, mix) = busy_world(seed);
    for _ in 0..4 {
        if world.rng.chance(650) {
            let operations = world.rng.below(500);
            world.power_off_after(operations);
        }
        if let Err(stop) = work(&mut world, mix) {
            world.accept_if_off(&stop);
        }
        let cut = if world.rng.chance(500) { Cut::Kill } else { Cut::Power };
        world.cut(cut);
        open_both_ways(&mut world);
        assert!(world.store().stats().checkpoint_bytes > 0, "{}: no checkpoint fits", world.context());
    }
    finish(&mut world);
}

/// A call of the disk fails. That may cost the checkpoint, and no data.
pub(crate) fn failing_disk(seed: u64) {
    let (mut world, mix) = busy_world(seed);
    for _ in 0..4 {
        let fault = random_fault(&mut world.rng);
        world.disk.inject(fault);
        let failure = work(&mut world, mix).err().inspect(|stop| accept_fault(&world, &fault, stop));
        world.disk.take_faults();
        if failure.is_some() && world.is_open() {
            after_failure(&mut world);
        }
        world.cut(Cut::Power);
        open_both_ways(&mut world);
    }
    finish(&mut world);
}

/// Pending compactions drop the entries of a deleted range, and a kill brings their segments back. The range
/// stays deleted.
pub(crate) fn deleted_range(seed: u64) {
    let mut world = World::new(seed);
    (world.checkpoint_bytes, world.window) = (16_384 << (seed % 3), 1);
    let options = |disk: &SimDisk| world.options_on(disk).range_tombstone_keys(1);
    let store = options(&world.disk).open(STORE).unwrap();
    (0..20).for_each(|n| drop(store.put(format!("doomed {n}"), &[b'd'; 100]).unwrap()));
    store.checkpoint().unwrap();
    let mut batch = Batch::new();
    batch.delete_prefix("doomed");
    store.commit(batch).unwrap();
    for round in 0..24_u8 {
        store.put("hot", &[round; 1500]).unwrap();
        store.maintain_while_busy().unwrap();
        for disk in [world.disk.kill(), without_checkpoints(&world.disk)] {
            let after = options(&disk).open(STORE).unwrap();
            assert_eq!(after.prefix("doomed").count(), 0, "seed {seed}, round {round}");
            assert_eq!(after.len(), 1, "seed {seed}, round {round}");
        }
    }
}
