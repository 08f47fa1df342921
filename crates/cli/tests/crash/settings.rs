//! The length and the seed of a run.

use std::env;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};

use pentad_testkit::Random;

/// The number of kills per load. If set, every system call is made to fail instead of a sample.
const ROUNDS: &str = "PENTAD_CRASH_ROUNDS";
/// The seed of an earlier run that is to be repeated.
const SEED: &str = "PENTAD_CRASH_SEED";

fn number(name: &str) -> Option<u64> {
    let value = env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}, which is no number")))
}

/// The number of rounds: `quick`, unless the environment sets another one.
pub(crate) fn rounds(quick: u64) -> u64 {
    number(ROUNDS).unwrap_or(quick)
}

/// Whether to try every fault instead of a sample.
pub(crate) fn everything() -> bool {
    number(ROUNDS).is_some()
}

/// The random choices of the test `name`. Prints the seed. A seed determines the work and the delays, but not
/// the scheduling.
pub(crate) fn random(name: &str) -> (u64, Random) {
    let seed = number(SEED).unwrap_or_else(|| RandomState::new().build_hasher().finish());
    println!("\n{name}: seed {seed}");
    let name = name.bytes().fold(0, |sum: u64, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    (seed, Random::of(&[seed, name]))
}
