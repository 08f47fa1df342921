//! Pseudorandom numbers from a seed, the same on every machine.
//!
//! Tests and the simulated disk draw from an [`Rng`]. [`SimRandom`] wraps one as the engine's source of
//! randomness. A fuzzer can give an `Rng` a *script*: bytes that decide the first draws, before the seed
//! takes over.

use std::io;
use std::sync::{Arc, PoisonError};

use crate::env::Random;
use crate::env::lock::Mutex;

/// The step by which SplitMix64 advances its state: 2^64 divided by the golden ratio.
const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// A small and fast generator with 64 bits of state, for tests only.
///
/// Source: Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (OOPSLA 2014), SplitMix64.
#[derive(Clone, Debug)]
pub struct Rng {
    state: u64,
    script: Script,
}

/// Predetermined draws. While there are bytes left, they decide.
#[derive(Clone, Debug, Default)]
struct Script {
    bytes: Arc<[u8]>,
    /// The position of the first unused byte.
    at: usize,
}

impl Script {
    /// The next `count` bytes, or as many as are left, as a big-endian number; `None` if none are left.
    fn take(&mut self, count: usize) -> Option<u64> {
        let unused = self.bytes.get(self.at..)?;
        if unused.is_empty() {
            return None;
        }
        let taken = &unused[..count.min(unused.len())];
        self.at += taken.len();
        Some(taken.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }
}

impl Rng {
    /// The generator for `seed`. All seeds are equally good.
    pub fn new(seed: u64) -> Self {
        // Neighbouring seeds are common (0, 1, 2 …), so one step of the mixer separates them.
        Self { state: mix(seed.wrapping_add(GOLDEN_GAMMA)), script: Script::default() }
    }

    /// A generator whose draws follow `bytes`, and afterwards a seed. Each draw takes as few bytes as its
    /// bound needs. So a fuzzer that changes one byte changes one draw and none before it.
    pub fn scripted(bytes: &[u8]) -> Self {
        Self { script: Script { bytes: bytes.into(), at: 0 }, ..Self::new(0) }
    }

    /// Whether the script is used up, or there was none.
    pub fn is_spent(&self) -> bool {
        self.script.at >= self.script.bytes.len()
    }

    /// The next 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.script.take(8).unwrap_or_else(|| self.seeded_bits())
    }

    /// The next 64 bits from the seed, whatever the script says.
    fn seeded_bits(&mut self) -> u64 {
        self.state = self.state.wrapping_add(GOLDEN_GAMMA);
        mix(self.state)
    }

    /// A number in `0..bound`; 0 when `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 {
            return 0;
        }
        // A draw takes 1, 2 or 8 bytes of the script, as its bound needs. A bound of 1 leaves no choice.
        let scripted = match bound {
            1 => None,
            2..=0x100 => self.script.take(1),
            0x101..=0x1_0000 => self.script.take(2),
            _ => self.script.take(8),
        };
        scripted.unwrap_or_else(|| self.seeded_bits()) % bound
    }

    /// An index into a sequence of `length` elements; 0 if it is empty.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).expect("less than a usize")
    }

    /// True in `per_mille` of a thousand cases.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Fills `buffer`. A script does not affect filler bytes.
    pub fn fill(&mut self, buffer: &mut [u8]) {
        for chunk in buffer.chunks_mut(8) {
            let bytes = self.seeded_bits().to_le_bytes();
            chunk.copy_from_slice(&bytes[..chunk.len()]);
        }
    }

    /// Arranges `items` in a random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
    }
}

/// The output function of SplitMix64, with its published constants.
fn mix(state: u64) -> u64 {
    let mut bits = state;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Reproducible randomness for the engine.
#[derive(Debug)]
pub struct SimRandom {
    rng: Mutex<Rng>,
}

impl SimRandom {
    /// The source for `seed`.
    pub fn new(seed: u64) -> Self {
        Self { rng: Mutex::new(Rng::new(seed)) }
    }
}

impl Random for SimRandom {
    fn fill(&self, buffer: &mut [u8]) -> io::Result<()> {
        // The generator has no state that a panic could leave inconsistent.
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).fill(buffer);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn a_script_decides_draw_by_draw_until_it_is_spent() {
        let mut rng = Rng::scripted(&[5, 1, 2, 0, 0, 0, 0, 0, 0, 0, 9, 0xff]);
        // These draws take one byte (5 % 4), no byte, two bytes and eight bytes.
        assert_eq!(rng.below(4), 1);
        assert_eq!(rng.below(1), 0);
        assert_eq!(rng.below(1000), 0x0102);
        assert_eq!(rng.bits(), 9);

        // Filling takes nothing from the script.
        rng.fill(&mut [0; 100]);
        assert!(!rng.is_spent());
        assert_eq!(rng.below(0x1_0000), 0xff, "the last byte alone");
        assert!(rng.is_spent());
        assert_eq!(rng.below(0), 0);
        assert_ne!(rng.bits(), rng.bits(), "the seed goes on");
    }

    #[test]
    fn a_seed_draws_what_it_always_drew() {
        // Reports of failures contain seeds, so these numbers must not change.
        let mut rng = Rng::new(1);
        let drawn = (rng.bits(), rng.below(1000), rng.chance(500));
        assert_eq!(drawn, (0x5e41_ab08_7439_611e, 846, false));
    }
}
