//! `BoundedRatio`: rewrites the LZ4 blocks of new tables, so that none shrinks to less than a quarter.
//!
//! SlateDB measures its read-ahead and its tables in compressed bytes. Zeros shrink to a 250th, so a scan or
//! a compaction of them would take gigabytes of memory.
//!
//! An LZ4 block is a list of sequences. Each has a *token* byte, *literals* that are stored as they are, and
//! a match that repeats earlier bytes. If a block has shrunk too much, its first quarter (the *prefix*)
//! becomes literals of the first sequence, and only the *suffix* is compressed:
//!
//! ```text
//! compressed suffix:         token | more of the count |          literals | match | further sequences
//! new block:        length | token | more of the count | prefix | literals | match | further sequences
//! ```
//!
//! Invariant: every block stays plain LZ4, so readers need nothing from here.

use std::iter::repeat_n;

use async_trait::async_trait;
use bytes::Bytes;
use lz4_flex::block::{compress, decompress_size_prepended, uncompressed_size};
use slatedb::{BlockTransformer, Error};

/// A block decompresses to at most this many times its length.
const RATIO_MAX: usize = 4;
/// The upper four bits of a token count the literals. If they have this value, the next bytes add to the
/// count, up to and including the first byte below 255.
const TOKEN_LITERALS_MAX: u8 = 15;
/// The lower four bits of a token belong to the match.
const TOKEN_MATCH_MASK: u8 = 0x0f;

/// SlateDB calls this transformer after it has compressed a block. The codec must be LZ4.
pub(super) struct BoundedRatio;

#[async_trait]
impl BlockTransformer for BoundedRatio {
    async fn encode(&self, block: Bytes) -> Result<Bytes, Error> {
        bounded(block).ok_or_else(|| Error::internal("a new block is not LZ4".to_owned()))
    }

    async fn decode(&self, block: Bytes) -> Result<Bytes, Error> {
        Ok(block)
    }
}

/// Returns `block`, with an uncompressed prefix if it has shrunk too much. `None` if the block is not LZ4.
fn bounded(block: Bytes) -> Option<Bytes> {
    let (plain_length, sequences) = uncompressed_size(&block).ok()?;
    if plain_length <= RATIO_MAX * block.len() {
        return Some(block);
    }
    let length_prefix = &block[..block.len() - sequences.len()];
    let plain = decompress_size_prepended(&block).ok()?;
    let (prefix, suffix) = plain.split_at_checked(plain_length / RATIO_MAX)?;

    let mut compressed_suffix = compress(suffix).into_iter();
    let token = compressed_suffix.next()?;
    let suffix_literals = read_literal_count(token, &mut compressed_suffix)?;

    let mut new_block = length_prefix.to_vec();
    write_token(&mut new_block, prefix.len() + suffix_literals, token & TOKEN_MATCH_MASK);
    new_block.extend_from_slice(prefix);
    new_block.extend(compressed_suffix);
    Some(new_block.into())
}

/// The number of literals in the sequence of `token`. Consumes the further bytes of that count.
fn read_literal_count(token: u8, after_token: &mut impl Iterator<Item = u8>) -> Option<usize> {
    let count_in_token = token >> 4;
    let mut count = usize::from(count_in_token);
    let mut has_more = count_in_token == TOKEN_LITERALS_MAX;
    while has_more {
        let more = after_token.next()?;
        count += usize::from(more);
        has_more = more == u8::MAX;
    }
    Some(count)
}

/// Appends a token, and the part of `literal_count` that does not fit into it.
fn write_token(block: &mut Vec<u8>, literal_count: usize, match_bits: u8) {
    let count_in_token = u8::try_from(literal_count).unwrap_or(u8::MAX).min(TOKEN_LITERALS_MAX);
    block.push((count_in_token << 4) | match_bits);
    if let Some(more) = literal_count.checked_sub(TOKEN_LITERALS_MAX.into()) {
        block.extend(repeat_n(u8::MAX, more / 255));
        block.push(u8::try_from(more % 255).expect("the remainder is below 255"));
    }
}

#[cfg(test)]
mod tests {
    use lz4_flex::block::compress_prepend_size;

    use super::*;
    use crate::key_hash;

    #[test]
    fn a_block_keeps_its_contents_and_a_quarter_of_its_length() {
        // The input repeats `period` random bytes, so the suffix begins with about that many literals. The
        // encoding of their count grows by a byte at 15 and at 270.
        for period in [1_u32, 14, 15, 16, 269, 270, 271, 600] {
            let byte_at = |at: u32| key_hash(&(at % period).to_le_bytes()).to_le_bytes()[0];
            let input = Vec::from_iter((0..70_000).map(byte_at));
            for length in (0..2_400).step_by(3).chain([70_000]) {
                let plain = &input[..length];
                let block = bounded(compress_prepend_size(plain).into()).unwrap();
                assert!(block.len() * RATIO_MAX >= plain.len());
                // The suffix is still compressed: it takes less than 1,000 bytes.
                assert!(block.len() < plain.len() / 4 + 1_000);
                assert_eq!(decompress_size_prepended(&block).unwrap(), plain);
            }
        }
    }
}
