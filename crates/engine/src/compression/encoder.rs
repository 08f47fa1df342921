//! Writes LZ4 blocks for short values that share a dictionary. `lz4_flex` decodes them.
//!
//! The encoder of `lz4_flex` hashes the dictionary again for each value, and tries one match at each position. This
//! encoder hashes the dictionary once, into hash chains, and greedily takes the longest of several matches.
//!
//! Invariant: a block depends only on the dictionary and the value.

/// LZ4 counts the length of a match from here.
const MATCH_BASE: usize = 4;
/// A shorter match would save one byte, and slow down each read.
const MATCH_MIN: usize = 5;
/// In LZ4, the last bytes of a value are literals, and no match begins just before them.
const LAST_LITERALS: usize = 5;
const LAST_MATCH: usize = 12;
/// A length of this size in a token continues in the next bytes.
const CONTINUES: usize = 15;
const HASH_BITS: u32 = 14;
/// How many earlier positions with the same hash to compare.
const CANDIDATES: usize = 8;

/// Compresses values with one dictionary. Both together must be shorter than 64 KiB.
#[derive(Debug)]
pub(crate) struct Encoder {
    dictionary: Vec<u8>,
    /// For each hash, its last position in the dictionary; 0 if it has none.
    last: Vec<u16>,
    /// For each position, the previous one with the same hash.
    previous: Vec<u16>,
}

/// Bytes that repeat earlier ones.
#[derive(Clone, Copy, Debug, Default)]
struct Match {
    length: usize,
    distance: usize,
}

impl Encoder {
    pub(crate) fn new(dictionary: Vec<u8>) -> Self {
        let mut last = vec![0; 1 << HASH_BITS];
        let positions = dictionary.windows(8).zip(0..);
        let previous = positions.map(|(word, at)| std::mem::replace(&mut last[hash(word)], at)).collect();
        Self { dictionary, last, previous }
    }

    pub(crate) fn dictionary(&self) -> &[u8] {
        &self.dictionary
    }

    /// Appends the block for `value`.
    pub(super) fn encode(&self, value: &[u8], block: &mut Vec<u8>) {
        // The last position of each hash in the value itself.
        let mut seen = [0_u16; 512];
        let mut literals = 0;
        let mut at = 0;
        while at + LAST_MATCH <= value.len() {
            let hash = hash(&value[at..]);
            let rest = &value[at..value.len() - LAST_LITERALS];
            let mut best = self.longest_match(rest, hash);
            best.distance += at;
            let last_seen = &mut seen[hash % seen.len()];
            let earlier = usize::from(*last_seen);
            *last_seen = narrow(at);
            let length = if earlier < at { common_prefix(&value[earlier..], rest) } else { 0 };
            if length > best.length {
                best = Match { length, distance: at - earlier };
            }
            if best.length < MATCH_MIN {
                at += 1;
                continue;
            }
            put_sequence(block, &value[literals..at], Some(best));
            at += best.length;
            literals = at;
        }
        put_sequence(block, &value[literals..], None);
    }

    /// The longest match for `bytes` in the dictionary. Its distance counts from the end of the dictionary.
    fn longest_match(&self, bytes: &[u8], hash: usize) -> Match {
        let mut best = Match::default();
        let mut candidate = usize::from(self.last[hash]);
        for _ in 0..CANDIDATES {
            if candidate == 0 {
                break;
            }
            let length = common_prefix(&self.dictionary[candidate..], bytes);
            if length > best.length {
                best = Match { length, distance: self.dictionary.len() - candidate };
            }
            candidate = usize::from(self.previous[candidate]);
        }
        best
    }
}

/// Hashes the first [`MATCH_MIN`] of at least 8 bytes.
fn hash(bytes: &[u8]) -> usize {
    let word = u64::from_le_bytes(*bytes.first_chunk().expect("a whole word follows"));
    let mixed = (word << (64 - 8 * MATCH_MIN)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    usize::try_from(mixed >> (64 - HASH_BITS)).expect("a hash has few bits")
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let mut length = 0;
    for (one, other) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
        let difference = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if difference != 0 {
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + one[length..].iter().zip(&other[length..]).take_while(|(one, other)| one == other).count()
}

fn narrow<T: TryFrom<usize>>(number: usize) -> T {
    T::try_from(number).ok().expect("the lengths of values and dictionaries are limited")
}

fn put_sequence(block: &mut Vec<u8>, literals: &[u8], repeated: Option<Match>) {
    let match_length = repeated.map_or(0, |repeated| repeated.length - MATCH_BASE);
    block.push(narrow(literals.len().min(CONTINUES) << 4 | match_length.min(CONTINUES)));
    put_long_length(block, literals.len());
    block.extend_from_slice(literals);
    if let Some(repeated) = repeated {
        block.extend_from_slice(&narrow::<u16>(repeated.distance).to_le_bytes());
        put_long_length(block, match_length);
    }
}

fn put_long_length(block: &mut Vec<u8>, length: usize) {
    if let Some(rest) = length.checked_sub(CONTINUES) {
        block.extend(std::iter::repeat_n(255, rest / 255));
        block.push(narrow(rest % 255));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::Encoder;

    proptest! {
        /// The values mix parts of the dictionary, new bytes, and runs of one byte.
        #[test]
        fn every_block_is_ordinary_lz4(
            noise in proptest::collection::vec(any::<u8>(), 3000),
            parts in proptest::collection::vec((0..2400_usize, 0..600_usize, 0..4), 0..8),
        ) {
            let mut value = Vec::new();
            for (start, length, kind) in parts {
                match kind {
                    0 => value.resize(value.len() + length, noise[start]),
                    1 => value.extend(&noise[start..start + length]),
                    _ => value.extend(&noise[start..start + length % 24]),
                }
            }
            let encoder = Encoder::new(noise[..1500].to_vec());
            let mut block = Vec::new();
            encoder.encode(&value, &mut block);
            let decoded = lz4_flex::block::decompress_with_dict(&block, value.len(), encoder.dictionary());
            prop_assert_eq!(decoded.unwrap(), value);
        }
    }
}
