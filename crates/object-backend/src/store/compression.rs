//! `BoundedRatio`: limits how far a block of LZ4 expands.
//!
//! SlateDB measures its read-ahead and its tables in compressed bytes. Zeros shrink to a 250th, so a scan or a
//! compaction of them would take gigabytes of memory.
//!
//! Invariant: every block stays plain LZ4, so readers need nothing from here.

use std::iter::repeat_n;

use async_trait::async_trait;
use bytes::Bytes;
use lz4_flex::block::{compress, decompress_size_prepended, uncompressed_size};
use slatedb::{BlockTransformer, Error};

const RATIO_MAX: usize = 4;
/// A block of LZ4 begins with a token, whose upper half counts the literals. From this count on, more bytes add to it.
const TOKEN_LITERALS_MAX: u8 = 15;

/// For tables with the codec LZ4 only.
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

/// Leaves the beginning of a block uncompressed, if the block would shrink too much.
fn bounded(block: Bytes) -> Option<Bytes> {
    let (length, body) = uncompressed_size(&block).ok()?;
    if length <= RATIO_MAX * block.len() {
        return Some(block);
    }
    let plain = decompress_size_prepended(&block).ok()?;
    let (head, tail) = plain.split_at_checked(length / RATIO_MAX)?;
    // The head joins the literals with which the compressed tail begins.
    let mut tail = compress(tail).into_iter();
    let token = tail.next()?;
    let mut literals = head.len() + usize::from(token >> 4);
    let mut has_more = token >> 4 == TOKEN_LITERALS_MAX;
    while has_more {
        let more = tail.next()?;
        literals += usize::from(more);
        has_more = more == u8::MAX;
    }
    // The new block: the old length prefix, a token with the new count, the rest of that count, the head, the tail.
    let mut bytes = block[..block.len() - body.len()].to_vec();
    let literals_in_token = u8::try_from(literals).unwrap_or(u8::MAX).min(TOKEN_LITERALS_MAX);
    bytes.push(literals_in_token << 4 | token & 0x0f);
    if let Some(more) = literals.checked_sub(TOKEN_LITERALS_MAX.into()) {
        bytes.extend(repeat_n(u8::MAX, more / 255).chain(u8::try_from(more % 255)));
    }
    bytes.extend_from_slice(head);
    bytes.extend(tail);
    Some(bytes.into())
}

#[cfg(test)]
mod tests {
    use lz4_flex::block::compress_prepend_size;

    use super::*;
    use crate::key_hash;

    #[test]
    fn a_block_keeps_its_contents_and_a_quarter_of_its_length() {
        // The period decides the number of literals with which the tail begins.
        for period in [1_u32, 14, 15, 16, 269, 270, 271, 600] {
            let all =
                Vec::from_iter((0..70_000).map(|at| key_hash(&(at % period).to_le_bytes()).to_le_bytes()[0]));
            for plain in (0..2_400).step_by(3).chain([70_000]).map(|length| &all[..length]) {
                let block = bounded(compress_prepend_size(plain).into()).unwrap();
                assert!(block.len() * RATIO_MAX >= plain.len() && block.len() < plain.len() / 4 + 1_000);
                assert_eq!(decompress_size_prepended(&block).unwrap(), plain);
            }
        }
    }
}
