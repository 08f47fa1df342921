//! Runs random histories on the index and on a naive model, and compares all their answers after each step. A
//! history has commits, snapshots, expiry, collection, compaction and reopening.
//!
//! The keys come in *families* that share one hash. With a single family, the hash needs a collision bucket.

use std::time::Duration;

use proptest::prelude::*;

use super::world::{HASHES, KEYS, World, Write};

/// A value with a deadline lives for less than this time. A few ticks are enough to expire it.
const LIFETIME_LIMIT: u64 = 12;

/// One step of a history. A `usize` that picks an item is taken modulo the number of items.
#[derive(Clone, Debug)]
enum Step {
    Commit(Vec<Write>),
    /// Advances the time by this much.
    Tick(u64),
    /// Takes a snapshot of the current view.
    Pin,
    /// Releases one of the snapshots.
    Unpin(usize),
    /// Collects garbage.
    Collect,
    /// Compares the number of live keys.
    Len,
    /// Runs one round of merges, as in an idle or in a busy store.
    Maintain {
        idle: bool,
    },
    /// Moves one version into a new segment.
    RelocateOne(usize),
    /// Compacts the earlier outputs of compaction, and up to this many segments of the log.
    Compact {
        segments: usize,
    },
    /// Compares up to `limit` rows between the keys with two numbers. `kinds` chooses one of the nine
    /// combinations of included, excluded and missing bounds.
    Page {
        bounds: (u8, u8),
        kinds: u8,
        limit: usize,
    },
    /// Rebuilds the index from the entries of the log, rotated by `rotation`.
    Reopen {
        rotation: usize,
        keeps_oldest_snapshot: bool,
    },
}

fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        4 => (0..KEYS).prop_map(Write::Put),
        3 => (0..KEYS, 0..LIFETIME_LIMIT).prop_map(|(key, lifetime)| Write::PutFor(key, lifetime)),
        4 => (0..KEYS).prop_map(Write::Delete),
        1 => (0..HASHES).prop_map(Write::PutHash),
        1 => (0..HASHES, 0..LIFETIME_LIMIT).prop_map(|(hash, lifetime)| Write::PutHashFor(hash, lifetime)),
        1 => (0..HASHES).prop_map(Write::DeleteHash),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        14 => prop::collection::vec(write(), 1..12).prop_map(Step::Commit),
        3 => (1..8u64).prop_map(Step::Tick),
        2 => Just(Step::Pin),
        2 => any::<usize>().prop_map(Step::Unpin),
        4 => Just(Step::Collect),
        2 => Just(Step::Len),
        3 => any::<bool>().prop_map(|idle| Step::Maintain { idle }),
        3 => any::<usize>().prop_map(Step::RelocateOne),
        3 => (0..12usize).prop_map(|segments| Step::Compact { segments }),
        3 => ((0..=KEYS, 0..=KEYS), 0..9u8, 0..8usize)
            .prop_map(|(bounds, kinds, limit)| Step::Page { bounds, kinds, limit }),
        2 => (0..50usize, any::<bool>())
            .prop_map(|(rotation, keeps_oldest_snapshot)| Step::Reopen { rotation, keeps_oldest_snapshot }),
    ]
}

fn run_step(world: &mut World, step: Step) {
    match step {
        Step::Commit(writes) => world.commit(&writes),
        Step::Tick(time) => world.tick(time),
        Step::Pin => world.pin(),
        Step::Unpin(pick) if !world.pins.is_empty() => drop(world.pins.remove(pick % world.pins.len())),
        Step::Unpin(_) => {}
        Step::Collect => world.collect(),
        Step::Len => world.check_len(),
        Step::Maintain { idle } => {
            world.maintain(if idle { Duration::MAX } else { Duration::ZERO });
        }
        Step::RelocateOne(pick) => world.relocate_one(pick),
        Step::Compact { segments } => world.compact(segments),
        Step::Page { bounds, kinds, limit } => world.check_page(bounds, kinds, limit),
        Step::Reopen { rotation, keeps_oldest_snapshot } => world.reopen(rotation, keeps_oldest_snapshot),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn f15_f16_any_history_reads_like_the_model(
        // All keys collide, or a third of them each, or none.
        families in prop_oneof![Just(1u8), Just(3u8), Just(250u8)],
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let mut world = World::new(families);
        for step in steps {
            run_step(&mut world, step);
            world.check();
        }

        // Without snapshots, a collection must leave only the versions that the current view sees.
        world.pins.clear();
        world.collect();
        world.check();
        world.check_len();
    }
}
