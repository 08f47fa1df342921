//! F11: the power goes at every step of a compaction, a prune, the start of a segment, and a close.
//! Afterwards the store has either the old set of files or the new one. Nothing is lost, and leftovers are
//! removed.

use pentad_engine::env::sim::Rng;
use pentad_engine::{Durability, Store};

use super::seeds::each_seed;
use crate::harness::program::{Mix, step};
use crate::harness::request::Request;
use crate::harness::scenarios::sorting::{scatter, sorting};
use crate::harness::scenarios::{
    MAINTENANCE, Maintenance, busy, cut_everywhere, cuts_in_maintenance, without_checkpoints,
};
use crate::harness::small_programs::PROGRAMS;
use crate::harness::world::{Cut, World};

/// A closed store of several segments with much garbage.
fn base() -> World {
    let mut world = World::opened(11);
    for round in 0..6_u8 {
        for key in ["a", "b", "c"] {
            world.commit(&Request::put(Durability::Disk, key, &[round; 1200])).unwrap();
        }
        world.commit(&Request::put(Durability::Os, format!("once {round}"), &[round; 300])).unwrap();
    }
    world.commit(&Request::delete(Durability::Disk, "b")).unwrap();
    let before = world.past.sequence() - 2;
    world.prune(before).unwrap();
    world.close().unwrap();
    world
}

fn cut_at_every_operation(maintenance: Maintenance) {
    let operations =
        cut_everywhere(&base(), maintenance, |operations| (0..3).map(|n| operations * 3 + n).collect());
    assert!(operations > 3, "done after {operations} operations: nothing was rearranged");
}

#[test]
fn f11_compaction_cut_at_every_operation() {
    cut_at_every_operation(MAINTENANCE[0]);
}

#[test]
fn f11_prune_and_compaction_cut_at_every_operation() {
    cut_at_every_operation(MAINTENANCE[1]);
}

#[test]
fn f11_new_segments_cut_at_every_operation() {
    cut_at_every_operation(MAINTENANCE[2]);
}

#[test]
fn f11_close_cut_at_every_operation() {
    cut_at_every_operation(MAINTENANCE[3]);
}

/// The same store, but with a checkpoint after every write.
fn base_with_checkpoints() -> World {
    let mut world = base();
    world.checkpoint_bytes = 0;
    world.open().unwrap();
    world.commit(&Request::put(Durability::Disk, "before", b"the checkpoint")).unwrap();
    world.close().unwrap();
    world
}

#[test]
fn f11_everything_with_checkpoints_cut_at_every_operation() {
    for maintenance in MAINTENANCE {
        let seeds = |operations| (0..3).map(|n| operations * 3 + n).collect();
        let operations = cut_everywhere(&base_with_checkpoints(), maintenance, seeds);
        assert!(operations > 3, "done after {operations} operations: nothing was rearranged");
    }
}

#[test]
fn f11_pending_compactions_and_their_commit_cut_at_every_operation() {
    let mut world = base_with_checkpoints();
    (world.checkpoint_bytes, world.window) = (1 << 20, 1);
    let compact_twice_and_commit = |world: &mut World| {
        for round in 0..2 {
            world.commit(&Request::put(Durability::Os, "a", &[round; 3000]))?;
            world.commit(&Request::put(Durability::Os, "a", &[round; 3001]))?;
            world.commit(&Request::delete(Durability::Os, format!("once {round}")))?;
            world.rearrange("maintain while busy", Store::maintain_while_busy)?;
        }
        let stats = world.store().stats();
        assert!(world.is_off() || (stats.compactions >= 2 && stats.obsolete_bytes > 0), "{stats:?}");
        world.checkpoint()
    };
    cut_everywhere(&world, compact_twice_and_commit, |operations| vec![2 * operations, 2 * operations + 1]);
}

#[test]
fn f11_a_busy_store_opens_from_a_checkpoint_after_any_cut() {
    each_seed("f11_maintenance::f11_a_busy_store_opens_from_a_checkpoint_after_any_cut", 120, busy::cuts);
}

#[test]
fn f11_a_busy_store_survives_a_failing_disk() {
    each_seed("f11_maintenance::f11_a_busy_store_survives_a_failing_disk", 120, busy::failing_disk);
}

#[test]
fn f11_an_undone_compaction_brings_no_deleted_range_back() {
    (0..3).for_each(busy::deleted_range);
}

#[test]
fn f11_prune_and_compaction_of_parts_cut_at_every_operation() {
    cut_at_every_operation(MAINTENANCE[4]);
}

#[test]
fn f11_random_stores_cut_at_every_operation_of_their_maintenance() {
    each_seed(
        "f11_rearranging::f11_random_stores_cut_at_every_operation_of_their_maintenance",
        60,
        cuts_in_maintenance,
    );
}

#[test]
fn f11_f04_every_program_leaves_a_log_that_says_the_same_without_checkpoints() {
    each_seed(
        "f11_rearranging::f11_f04_every_program_leaves_a_log_that_says_the_same_without_checkpoints",
        PROGRAMS.len() as u64,
        without_checkpoints,
    );
}

#[test]
fn f11_writes_after_a_compaction_are_there_after_reopening() {
    let mut world = base();
    world.open().unwrap();
    world.compact().unwrap();
    world.commit(&Request::put(Durability::Disk, "after", b"compaction")).unwrap();
    world.cut(Cut::Power);
    world.open().unwrap();
    assert_eq!(world.store().get("after").unwrap().as_deref(), Some(&b"compaction"[..]));
    world.compact().unwrap();
    world.check();
}

#[test]
fn f11_compaction_gives_space_back() {
    let mut world = base();
    world.open().unwrap();
    let before = world.store().disk_bytes();
    let next = world.past.sequence() + 1;
    world.prune(next).unwrap();
    let report = world.store().compact().unwrap();
    let after = world.store().disk_bytes();
    assert!(after < before / 2, "from {before} to {after}: {report:?}");
    world.close().unwrap();
    let image = world.disk.image();
    let files: usize =
        image.iter().filter(|(path, _)| !path.ends_with("reserve")).map(|(_, bytes)| bytes.len()).sum();
    assert!((files as u64) < before / 2, "and the files are gone: {files}");
}

/// Interrupted compactions leave unfinished files behind, which the next open removes.
#[test]
fn f11_leftovers_do_not_pile_up() {
    let mut world = base();
    let mut rng = Rng::new(1);
    let files = |world: &World| world.disk.image().len();
    let begin = files(&world);
    for round in 0..40 {
        world.open().unwrap_or_else(|stop| panic!("round {round}: {stop}"));
        world.power_off_after(rng.below(25));
        if let Err(stop) = world.compact() {
            world.accept_if_off(&stop);
        }
        world.cut(if rng.chance(500) { Cut::Power } else { Cut::Kill });
        assert!(files(&world) <= begin + 12, "round {round}: {:?}", world.disk.image().keys());
    }
    world.open().unwrap();
    world.compact().unwrap();
    world.close().unwrap();
    assert!(files(&world) <= begin + 2, "in the end: {:?}", world.disk.image().keys());
}

/// Readers keep their view while compaction moves their entries.
#[test]
fn f11_f12_readers_keep_their_view_over_compaction_and_prune() {
    each_seed("f11_rearranging::f11_f12_readers_keep_their_view_over_compaction_and_prune", 150, |seed| {
        let mut world = World::opened(seed);
        let mix = Mix { os_per_mille: 300, time: 10, streams: 3, maintenance: 14, readers: 16 };
        for _ in 0..80 {
            step(&mut world, mix).unwrap_or_else(|stop| panic!("seed {seed}: {stop}"));
        }
        world.check();
        world.close().unwrap();
    });
}

#[test]
fn f11_a_sort_cut_at_every_operation() {
    let mut world = World::opened(12);
    scatter(&mut world).unwrap();
    world.close().unwrap();
    let operations = cut_everywhere(&world, MAINTENANCE[4], |operations| vec![operations]);
    assert!(operations > 35, "done after {operations} operations: no runs were merged");
}

#[test]
fn f11_f12_sorts_survive_cuts_and_failures_beside_readers() {
    each_seed("f11_rearranging::f11_f12_sorts_survive_cuts_and_failures_beside_readers", 24, sorting);
}
