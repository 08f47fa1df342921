//! Random histories for every shape of key, compared with a map after every few steps.

use pentad_testkit::Random;

use super::log::{SHAPES, Shape};
use super::model::Pair;
use crate::index::ordered::list::Effort;

/// One history; `seed` decides everything.
fn history(shape: Shape, seed: u64) {
    let mut random = Random::new(seed);
    let mut pair = Pair { is_buffered: seed > 1000, ..Pair::default() };
    let is_heavy = shape == Shape::Longest;
    let variety = [5, 60, 700, 20_000][random.index(4)];
    let push_max = if is_heavy { 12 } else { [1, 4, 90, 700][random.index(4)] };
    for _ in 0..12 {
        for _ in 0..random.index(12) {
            let count = 1 + random.index(push_max);
            pair.push_random(&mut random, shape, count, variety);
        }
        if pair.keys.is_empty() {
            continue;
        }
        for _ in 0..random.index(20) {
            let key = pair.some_key(&mut random);
            let version = random.index(pair.keys[&key].len());
            if random.index(3) == 0 {
                let address = pair.keys[&key][version].0;
                // Versions are dropped oldest first, so that none of them uncovers another.
                if version + 1 == pair.keys[&key].len() && version > 0 {
                    pair.may_go.0.insert(address);
                }
            } else {
                pair.relocate(&key, version);
            }
        }
        match random.index(6) {
            0 => while pair.maintain(Effort::Full) {},
            1 => drop(pair.maintain(Effort::Rewrite)),
            2 => while pair.maintain(Effort::Due) {},
            3 => while pair.maintain(Effort::Budget(300)) {},
            _ => {}
        }
        pair.check();
        pair.check_at_random(&mut random, shape, variety, if is_heavy { 4 } else { 20 });
    }
    let size = pair.runs.size();
    assert!(size.runs <= 48, "{size:?}");
}

#[test]
fn every_shape_of_key_agrees_with_a_map() {
    for shape in SHAPES {
        let seeds = if shape == Shape::Longest { 1 } else { 4 };
        for seed in 0..seeds {
            // The test harness prints this if the history fails.
            eprintln!("{shape:?} {seed}");
            history(shape, seed * 1000 + 7);
        }
    }
}
