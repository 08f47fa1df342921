//! Tests of the slot table: against a map, corner by corner, under threads, and `loom_…` through every interleaving of
//! small tables.

#[cfg(not(loom))]
mod against_map;
#[cfg(not(loom))]
mod checks;
#[cfg(not(loom))]
mod corners;
#[cfg(not(loom))]
pub(super) mod dice;
#[cfg(not(loom))]
mod frozen;
#[cfg(loom)]
mod models;
#[cfg(not(loom))]
mod size;
#[cfg(not(loom))]
mod threads;

use super::page::home;
use super::secret::Secret;

/// Hashes, all different, that after mixing with a secret begin with so many bits like `begins`, the first of them
/// lowest, and have this home line, if one is asked for.
fn that_fall(secret: u64, line: Option<usize>, begins: u64, bits: u32) -> impl Iterator<Item = u64> {
    let secret = Secret::new(secret);
    (0..).filter(move |hash| {
        let mixed = secret.mix(*hash);
        let is_begin = (0..bits).all(|bit| mixed.bit(bit) == ((begins >> bit) & 1 == 1));
        is_begin && line.is_none_or(|line| line == home(mixed))
    })
}
