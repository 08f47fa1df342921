//! The length and the seed of a run.

use std::env;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::path::PathBuf;
use std::time::Duration;

use pentad_testkit::Random;

/// Another build of the command.
const PROGRAM: &str = "PENTAD_CHAOS_PROGRAM";
/// The duration of a run.
const MINUTES: &str = "PENTAD_CHAOS_MINUTES";
const ROUNDS: &str = "PENTAD_CHAOS_ROUNDS";
/// The seed of an earlier run that is to be repeated.
const SEED: &str = "PENTAD_CHAOS_SEED";
/// The directory with the histories that are to be checked again.
const CHECKED: &str = "PENTAD_CHAOS_CHECK";

fn number(name: &str) -> Option<u64> {
    let value = env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}, which is no number")))
}

/// Whether another round follows. A run has `quick` rounds, unless the environment sets a length.
pub(crate) fn has_next_round(round: u64, elapsed: Duration, quick: u64) -> bool {
    match number(MINUTES) {
        Some(minutes) => elapsed.as_secs() / 60 < minutes,
        None => round < number(ROUNDS).unwrap_or(quick),
    }
}

/// The command under test.
pub(crate) fn program() -> PathBuf {
    env::var_os(PROGRAM).unwrap_or_else(|| env!("CARGO_BIN_EXE_pentad").into()).into()
}

/// The random choices of a run. Prints the seed. A seed determines the faults and their order, but the
/// scheduler determines when they hit.
pub(crate) fn random() -> (u64, Random) {
    let seed = number(SEED).unwrap_or_else(|| RandomState::new().build_hasher().finish());
    println!("\nseed {seed}");
    (seed, Random::new(seed))
}

/// The directory whose histories are to be checked.
pub(crate) fn checked() -> PathBuf {
    env::var_os(CHECKED).unwrap_or_else(|| panic!("{CHECKED} names no directory")).into()
}
