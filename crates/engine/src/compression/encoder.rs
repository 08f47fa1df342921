//! Writes LZ4 blocks for short values that share a dictionary. Compactions use it, and `lz4_flex` decodes the
//! blocks.
//!
//! An LZ4 block is a list of *sequences*. Each sequence has some *literals*, which the decoder copies, and
//! then a *match*, which repeats earlier bytes. The dictionary counts as bytes just before the value.
//!
//! ```text
//! token | more length of the literals | literals | distance of the match | more length of the match
//! ```
//!
//! The token has 4 bits for each of the two lengths. The last sequence ends after its literals.
//!
//! The encoder of `lz4_flex` hashes the dictionary again for each value, and tries one match at each
//! position. This encoder hashes the dictionary once, into *hash chains*: lists of the positions that have
//! the same hash. At each position of a value, it greedily takes the longest of several matches.
//!
//! Invariant: a block depends only on the dictionary and the value.

/// LZ4 stores the length of a match minus this number.
const MATCH_BASE: usize = 4;
/// A shorter match would save one byte, and slow down each read.
const MATCH_MIN: usize = 5;
/// LZ4 requires that this many bytes at the end of a value are literals.
const LAST_LITERALS: usize = 5;
/// LZ4 requires that a match begins at least this many bytes before the end of the value.
const LAST_MATCH: usize = 12;
/// A length of this size in a token continues in the next bytes.
const CONTINUES: usize = 15;
const HASH_BITS: u32 = 14;
/// How many positions of a hash chain to compare.
const CANDIDATES: usize = 8;
/// The slots of the small hash table for matches within the value itself.
const VALUE_SLOTS: usize = 512;
/// Hashes and comparisons load this many bytes at once.
const WORD_BYTES: usize = 8;
/// 2^64 divided by the golden ratio. A product with it has well mixed top bits.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Compresses values with one dictionary. The dictionary and a value together must be shorter than 64 KiB,
/// because a distance has 16 bits.
#[derive(Debug)]
pub(crate) struct Encoder {
    dictionary: Vec<u8>,
    /// The start of each hash chain: the last position in the dictionary that has this hash. 0 ends a chain,
    /// so position 0 is never matched.
    last: Vec<u16>,
    /// The links of the chains: for each position, the previous position with the same hash.
    previous: Vec<u16>,
}

/// Bytes that repeat earlier ones.
#[derive(Clone, Copy, Debug, Default)]
struct Match {
    length: usize,
    /// How far back the earlier bytes begin.
    distance: usize,
}

impl Encoder {
    pub(crate) fn new(dictionary: Vec<u8>) -> Self {
        let mut last = vec![0; 1 << HASH_BITS];
        let words = dictionary.windows(WORD_BYTES);
        let mut previous = Vec::with_capacity(words.len());
        for (word, position) in words.zip(0_u16..) {
            // Put this position at the start of its chain.
            let chain_start = &mut last[hash(word)];
            previous.push(*chain_start);
            *chain_start = position;
        }
        Self { dictionary, last, previous }
    }

    pub(crate) fn dictionary(&self) -> &[u8] {
        &self.dictionary
    }

    /// Appends the block for `value`.
    pub(super) fn encode(&self, value: &[u8], block: &mut Vec<u8>) {
        // For each slot, the last position in the value whose hash selects that slot.
        let mut last_in_value = [0_u16; VALUE_SLOTS];
        // The bytes from `literals_start` to `at` have no match, and are not yet in the block.
        let mut literals_start = 0;
        let mut at = 0;
        while at + LAST_MATCH <= value.len() {
            let hash = hash(&value[at..]);
            let matchable = &value[at..value.len() - LAST_LITERALS];

            // Search the dictionary, which ends `at` bytes before this position.
            let mut best = self.longest_match(matchable, hash);
            best.distance += at;

            // Try one earlier position of the value itself.
            let slot = &mut last_in_value[hash % VALUE_SLOTS];
            let earlier = usize::from(*slot);
            *slot = narrow(at);
            let length = if earlier < at { common_prefix(&value[earlier..], matchable) } else { 0 };
            if length > best.length {
                best = Match { length, distance: at - earlier };
            }

            if best.length < MATCH_MIN {
                at += 1;
                continue;
            }
            put_sequence(block, &value[literals_start..at], Some(best));
            at += best.length;
            literals_start = at;
        }
        put_sequence(block, &value[literals_start..], None);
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

/// Hashes the first [`MATCH_MIN`] bytes to [`HASH_BITS`] bits. `bytes` must have at least a whole word.
fn hash(bytes: &[u8]) -> usize {
    let word = u64::from_le_bytes(*bytes.first_chunk().expect("a whole word follows"));
    // The first bytes are the low ones, so the shift drops all others.
    let first_bytes = word << (64 - 8 * MATCH_MIN);
    let mixed = first_bytes.wrapping_mul(HASH_MULTIPLIER);
    usize::try_from(mixed >> (64 - HASH_BITS)).expect("a hash has few bits")
}

/// The number of equal bytes at the beginning of both slices.
fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let (left_words, _) = left.as_chunks::<WORD_BYTES>();
    let (right_words, _) = right.as_chunks::<WORD_BYTES>();
    let mut length = 0;
    for (left_word, right_word) in left_words.iter().zip(right_words) {
        let difference = u64::from_le_bytes(*left_word) ^ u64::from_le_bytes(*right_word);
        if difference != 0 {
            // The lowest set bit lies in the first byte that differs.
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += WORD_BYTES;
    }
    let remaining_pairs = left[length..].iter().zip(&right[length..]);
    length + remaining_pairs.take_while(|(left_byte, right_byte)| left_byte == right_byte).count()
}

/// Converts a position or a length to a smaller type, into which it must fit.
fn narrow<T: TryFrom<usize>>(number: usize) -> T {
    T::try_from(number).ok().expect("the lengths of values and dictionaries are limited")
}

/// Appends one sequence. Only the last sequence of a block has no match in `repeated`.
fn put_sequence(block: &mut Vec<u8>, literals: &[u8], repeated: Option<Match>) {
    let match_length = repeated.map_or(0, |repeated| repeated.length - MATCH_BASE);
    let token = (literals.len().min(CONTINUES) << 4) | match_length.min(CONTINUES);
    block.push(narrow(token));
    put_long_length(block, literals.len());
    block.extend_from_slice(literals);
    if let Some(repeated) = repeated {
        block.extend_from_slice(&narrow::<u16>(repeated.distance).to_le_bytes());
        put_long_length(block, match_length);
    }
}

/// Appends the part of a length that its token cannot hold. The decoder adds up these bytes, and stops after
/// the first byte below 255. For example, 300 is 15 in the token, and then 255 and 30.
fn put_long_length(block: &mut Vec<u8>, length: usize) {
    if let Some(excess) = length.checked_sub(CONTINUES) {
        block.extend(std::iter::repeat_n(255, excess / 255));
        block.push(narrow(excess % 255));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::Encoder;

    proptest! {
        /// The dictionary is the first half of `noise`, and the value consists of parts of `noise`. So a
        /// value mixes bytes of the dictionary, new bytes, and runs of one byte.
        #[test]
        fn every_block_is_ordinary_lz4(
            noise in proptest::collection::vec(any::<u8>(), 3000),
            parts in proptest::collection::vec((0..2400_usize, 0..600_usize, 0..4), 0..8),
        ) {
            let mut value = Vec::new();
            for (start, length, kind) in parts {
                match kind {
                    // A run of one byte, a long part, or a short part.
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
