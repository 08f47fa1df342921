//! F04: damage in the parts of a checkpoint that a store verifies only at their first use.

use std::ops::ControlFlow;
use std::time::Duration;

use pentad_engine::env::sim::SimDisk;
use pentad_engine::{Batch, ErrorKind, Expect, Options, Result, Retention, Store};

use crate::crash::seeds::each_seed;
use crate::harness::collisions::colliding_key;
use crate::harness::images::Image;
use crate::harness::program::step;
use crate::harness::scenarios::{finish, world_of};
use crate::harness::world::{STORE, World};

/// Kinds of sections, as in `docs/format.md`.
const SLOTS: &[usize] = &[1];
const RUNS: &[usize] = &[2, 3, 9, 10];
const OF_SEGMENTS: &[usize] = &[7, 13];
const ALL: &[usize] = &[1, 2, 3, 7, 9, 10, 13, 15];

/// Flips a bit in each section of these kinds, after `sixteenths` of its length.
pub(super) fn damaged(image: &Image, kinds: &[usize], sixteenths: usize) -> Image {
    let mut image = image.clone();
    for (_, bytes) in
        image.iter_mut().filter(|(path, _)| path.extension().is_some_and(|it| it == "checkpoint"))
    {
        let intact = bytes.clone();
        let number = |at: usize| u32::from_le_bytes(*intact[at..].first_chunk().unwrap()) as usize;
        for record in (0..number(160)).map(|section| number(32) + 72 * number(156) + 64 * section) {
            if kinds.contains(&number(record)) && number(record + 16) > 0 {
                bytes[number(record + 8) + number(record + 16) * sixteenths / 16] ^= 4;
            }
        }
    }
    image
}

fn options(world: &World, disk: &SimDisk) -> Options {
    let options = world.options_on(disk).segment_bytes(64 << 10).checkpoint_bytes(1 << 20);
    options.retention(Retention::Commits(0)).history_bytes(0).range_tombstone_keys(2).auto_compact(false)
}

fn key(number: u32) -> String {
    format!("{number:05}")
}

fn fill(store: &Store, keys: u32) {
    for first in (0..keys).step_by(100) {
        let mut batch = Batch::new();
        (first..first + 100).for_each(|number| _ = batch.put(key(number), key(number)));
        store.commit(batch).unwrap();
    }
}

/// A store with every kind of dead entry, swept and unswept, and with commits after its checkpoint.
fn with_dead_entries(world: &World) -> Image {
    let store = options(world, &world.disk).open(STORE).unwrap();
    let [kept, ..] =
        ["kept", "0", "200"].map(|name| store.namespace(name).inspect(|it| fill(it, 400)).unwrap());
    fill(&store, 400);
    (0..20).for_each(|number| drop(store.put(colliding_key(number), "collides").unwrap()));
    for first in [0, 200] {
        // Only the first round is swept.
        store.maintain().unwrap();
        for keyspace in [&store, &kept] {
            keyspace.delete_range(key(first)..key(first + 50)).unwrap();
            keyspace.put(key(first + 7), "again").unwrap();
            keyspace.delete(key(first + 60)).unwrap();
            keyspace.put_expiring(key(first + 61), "expired", Duration::from_secs(1)).unwrap();
            keyspace.put_expiring(key(first + 62), "expires", Duration::from_hours(1)).unwrap();
        }
        store.drop_namespace(&first.to_string()).unwrap();
        world.clock.advance(2_000_000_000);
    }
    store.checkpoint().unwrap();
    for number in [8, 61, 208, 261, 300] {
        store.put(key(number), "after").unwrap();
    }
    store.delete(key(301)).unwrap();
    world.disk.image()
}

/// The answers of gets, ranges and counts.
fn answers(store: &Store) -> String {
    let keys =
        Vec::from_iter((0..400).map(|number| key(number).into_bytes()).chain((0..20).map(colliding_key)));
    let of =
        |it: &Store| (it.get_many(&keys).unwrap(), it.iter().collect::<Result<Vec<_>>>().unwrap(), it.len());
    format!("{:?}", (of(store), of(&store.find_namespace("kept").unwrap().unwrap()), store.namespaces()))
}

#[test]
fn f04_the_log_replaces_a_damaged_part_and_brings_back_no_dead_key() {
    let world = World::new(1);
    let image = with_dead_entries(&world);
    let intact = options(&world, &SimDisk::from_image(0, &image)).open_read_only(STORE).unwrap();
    let expected = answers(&intact);
    for kinds in [SLOTS, RUNS, OF_SEGMENTS, ALL] {
        let options = options(&world, &SimDisk::from_image(0, &damaged(&image, kinds, 8)));
        let reader = options.open_read_only(STORE).unwrap();
        assert_eq!(reader.stats().replayed_bytes, intact.stats().replayed_bytes, "{kinds:?}");
        assert!(answers(&reader) == expected && reader.stats().checkpoint_failure.is_some(), "{kinds:?}");
        drop(reader);
        for work in [Store::maintain, |store: &Store| store.compact().map(drop), Store::sync] {
            let store = options.open(STORE).unwrap();
            work(&store).unwrap();
            assert!(answers(&store) == expected, "{kinds:?}");
            assert!(store.verify(&mut |_| ()).unwrap().damage.is_empty(), "{kinds:?}: it was renewed");
        }
    }
}

#[test]
fn f04_random_work_continues_on_a_damaged_checkpoint() {
    each_seed("f04_first_use::f04_random_work_continues_on_a_damaged_checkpoint", 60, |seed| {
        let (mut world, mix) = world_of(seed);
        world.checkpoint_bytes = 0;
        world.open().unwrap();
        for kinds in [SLOTS, RUNS, ALL] {
            (0..30).for_each(|_| step(&mut world, mix).unwrap());
            world.close().unwrap();
            let image = damaged(&world.disk.image(), kinds, world.rng.index(16));
            world.put_on(SimDisk::from_image(seed, &image));
            // The model checks the checkpoint that this store writes from the replacement.
            world.options_on(&world.disk).open(STORE).unwrap().checkpoint().unwrap();
            world.open().unwrap();
        }
        finish(&mut world);
    });
}

/// Enough for over a hundred pages, so that the open needs only some.
const KEYS: u32 = 28_000;

/// The first call that meets the loss must fail too, and not only the later ones.
#[test]
fn f04_damage_in_both_checkpoint_and_log_fails_every_call() {
    let world = World::new(1);
    fill(&options(&world, &world.disk).open(STORE).unwrap(), KEYS);
    let mut image = world.disk.image();
    let (_, log) = image.iter_mut().find(|(path, _)| path.extension().is_some_and(|it| it == "log")).unwrap();
    let at = log.windows(5).position(|found| found == b"00001").unwrap();
    log[at] ^= 1;
    let open = |image: &Image| options(&world, &SimDisk::from_image(0, image)).open(STORE);
    type Call = fn(&Store) -> Result<()>;
    let lookups: [Call; 4] = [
        |store| (9000..KEYS).try_for_each(|it| store.get(key(it)).map(|found| assert!(found.is_some()))),
        |store| (9000..KEYS).try_for_each(|it| store.contains_key(key(it)).map(|found| assert!(found))),
        |store| store.with_values(&Vec::from_iter((9000..KEYS).map(key)), |found| assert!(found.is_some())),
        // A lost group looks empty, so a commit that ignored the loss would put a key that exists.
        |store| {
            (9000..KEYS).try_for_each(|it| {
                let mut batch = Batch::new();
                batch.when(key(it), Expect::Absent).put(key(it), "");
                store.commit(batch).map(|outcome| assert!(!outcome.applied))
            })
        },
    ];
    let scans: [Call; 7] = [
        |store| store.delete_range(key(0)..).map(drop),
        |store| store.iter().rev().try_for_each(|row| row.map(drop)),
        |store| store.iter().keys().rev().try_for_each(|row| row.map(drop)),
        |store| store.iter().visit_back(|_, _| ControlFlow::<()>::Continue(())).map(drop),
        |store| store.snapshot()?.count("0"..).map(drop),
        |store| store.snapshot()?.estimate("1"..).map(drop),
        |store| store.snapshot()?.newest_first().map(drop),
    ];
    let changes: [Call; 2] = [|store| store.compact().map(drop), Store::checkpoint];
    for (kinds, reads) in [(SLOTS, &lookups[..]), (RUNS, &scans)] {
        let image = (0..16).map(|at| damaged(&image, kinds, at)).find(|image| open(image).is_ok()).unwrap();
        for (number, call) in reads.iter().chain(&changes).enumerate() {
            let store = open(&image).unwrap();
            assert_eq!(
                call(&store).map_err(|error| error.kind()),
                Err(ErrorKind::Damaged),
                "{kinds:?} {number}"
            );
            assert_eq!(store.get(key(9000)).unwrap_err().kind(), ErrorKind::Damaged);
            store.close().unwrap_err();
        }
    }
}

/// The first commit verified the whole checkpoint, so a short run read both indexes for a single put.
#[test]
fn f48_a_put_reads_no_run_of_the_checkpoint_and_their_damage_is_found_later() {
    let world = World::new(1);
    fill(&options(&world, &world.disk).open(STORE).unwrap(), KEYS);
    let disk = SimDisk::from_image(0, &damaged(&world.disk.image(), RUNS, 8));
    let store = options(&world, &disk).open(STORE).unwrap();
    store.put(key(7), "again").unwrap();
    store.delete(key(8)).unwrap();
    assert!(store.stats().checkpoint_failure.is_none());

    // The next checkpoint must not copy the damage.
    store.checkpoint().unwrap();
    drop(store);
    let store = options(&world, &disk).open(STORE).unwrap();
    let rows = store.iter().collect::<Result<Vec<_>>>().unwrap();
    assert_eq!(rows.len(), KEYS as usize - 1);
    assert_eq!([&rows[7].1[..], &rows[8].1[..]], [b"again", b"00009"]);
    assert!(store.stats().checkpoint_failure.is_none());
}
