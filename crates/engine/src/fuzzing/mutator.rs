//! Random mutations of inputs, for the short run without a fuzzer in every `cargo test`.
//!
//! Invariant: the inputs follow from the seed and the corpus alone, so a failure is reproducible. The mutator
//! does not measure coverage; finding new inputs is left to libFuzzer.

use crate::env::sim::Rng;

/// The greatest length of an input.
const BYTES_MAX: usize = 4096;
/// Of a thousand mutations, this many change at most 4 bytes. The others change up to 64.
const SHORT_PER_MILLE: u64 = 800;
/// Of a thousand mutations, this many replace existing bytes. The others insert.
const REPLACING_PER_MILLE: u64 = 700;
/// Bytes that tend to form numbers at a limit.
const EDGE_BYTES: [u8; 4] = [0, 0xff, 0x7f, 1];

/// Mutates inputs of a corpus.
#[derive(Debug)]
pub struct Mutator {
    rng: Rng,
}

impl Mutator {
    /// The mutator for a seed.
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed) }
    }

    /// An input of `corpus` with a few mutations: replaced, inserted, removed or copied bytes.
    pub fn next_input(&mut self, corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut input = self.choose_input(corpus).to_vec();
        let mutations = 1 + self.rng.below(4);
        for _ in 0..mutations {
            self.mutate(&mut input, corpus);
        }
        input.truncate(BYTES_MAX);
        input
    }

    /// A random input of `corpus`; no bytes if the corpus is empty.
    fn choose_input<'c>(&mut self, corpus: &'c [Vec<u8>]) -> &'c [u8] {
        corpus.get(self.rng.index(corpus.len())).map_or(&[][..], Vec::as_slice)
    }

    /// Puts a new piece at a random position of `input`.
    fn mutate(&mut self, input: &mut Vec<u8>, corpus: &[Vec<u8>]) {
        let start = self.rng.index(input.len() + 1);
        let length_max = if self.rng.chance(SHORT_PER_MILLE) { 4 } else { 64 };
        let length = 1 + self.rng.index(length_max);
        let piece = self.new_piece(length, corpus);
        let replaces = self.rng.chance(REPLACING_PER_MILLE);
        let end = if replaces { (start + length).min(input.len()) } else { start };
        input.splice(start..end, piece);
    }

    /// Up to `length` new bytes.
    fn new_piece(&mut self, length: usize, corpus: &[Vec<u8>]) -> Vec<u8> {
        match self.rng.below(5) {
            // An empty piece removes the bytes that it replaces.
            0 => Vec::new(),
            1 => vec![EDGE_BYTES[self.rng.index(EDGE_BYTES.len())]; length],
            2 => {
                let donor = self.choose_input(corpus);
                let from = self.rng.index(donor.len() + 1);
                donor[from..].iter().copied().take(length).collect()
            }
            _ => {
                let mut piece = vec![0; length];
                self.rng.fill(&mut piece);
                piece
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Mutator;

    #[test]
    fn one_seed_gives_one_series_of_many_inputs() {
        let corpus = [b"first input".to_vec(), b"another one".to_vec()];
        let series = |seed| {
            let mut mutator = Mutator::new(seed);
            (0..100).map(|_| mutator.next_input(&corpus)).collect::<Vec<_>>()
        };
        assert_eq!(series(1), series(1));

        // Most of the 200 inputs of two seeds differ.
        let inputs: BTreeSet<_> = series(1).into_iter().chain(series(2)).collect();
        assert!(inputs.len() > 150, "{}", inputs.len());

        // Even an empty corpus gives some bytes.
        assert!(!Mutator::new(3).next_input(&[]).is_empty() || !Mutator::new(4).next_input(&[]).is_empty());
    }
}
