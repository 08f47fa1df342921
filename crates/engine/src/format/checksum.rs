//! CRC-32 checksums: plain ones for values and fixed files, salted ones for frames.
//!
//! The salt binds a frame to its position: the random nonce of the segment, the epoch of the open that wrote
//! it, the frame number and the offset. The same bytes at any other position fail their checksum.
//!
//! Invariant: a salted checksum is never 0, so unwritten zeros never verify.

use crc32fast::Hasher;

use crate::numbers::FrameNumber;
use crate::planted::{Bug, planted};

/// The random value of a segment, which is also in the catalog.
pub(crate) type Nonce = [u8; 16];

/// The length of an encoded [`Salt`].
const SALT_BYTES: usize = 36;
/// The bytes of a frame header that its checksum covers: all 64 except the checksum itself.
const COVERED_HEADER_BYTES: usize = 60;

/// The position of a frame, from which the salt of its checksums is computed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Salt {
    pub(crate) nonce: Nonce,
    pub(crate) epoch: u32,
    pub(crate) number: FrameNumber,
    pub(crate) offset: u64,
}

impl Salt {
    /// A hasher that has already consumed the salt.
    pub(crate) fn hasher(&self) -> Hasher {
        let mut hasher = new_hasher();
        hasher.update(&self.bytes());
        hasher
    }

    /// The salted checksum of a frame header. Each call of the CRC has a high fixed cost, so salt and header
    /// are joined and hashed in one call.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn sum_of_header(&self, header: &[u8; COVERED_HEADER_BYTES]) -> u32 {
        let mut salted_header = [0; SALT_BYTES + COVERED_HEADER_BYTES];
        salted_header[..SALT_BYTES].copy_from_slice(&self.bytes());
        salted_header[SALT_BYTES..].copy_from_slice(header);
        let mut hasher = new_hasher();
        hasher.update(&salted_header);
        finish_salted(hasher)
    }

    /// The encoded salt. A salted checksum hashes these bytes before the data.
    #[inline]
    pub(crate) fn bytes(&self) -> [u8; SALT_BYTES] {
        let mut salt = [0; SALT_BYTES];
        if planted(Bug::UnsaltedChecksum) {
            return salt;
        }
        salt[..16].copy_from_slice(&self.nonce);
        salt[16..20].copy_from_slice(&self.epoch.to_le_bytes());
        salt[20..28].copy_from_slice(&self.number.0.to_le_bytes());
        salt[28..].copy_from_slice(&self.offset.to_le_bytes());
        salt
    }
}

/// The stored form of a salted checksum. It is never 0, so that zeros never verify.
pub(crate) fn finish_salted(hasher: Hasher) -> u32 {
    match hasher.finalize() {
        0 => u32::MAX,
        sum => sum,
    }
}

/// The checksum of a value, a chunk or a fixed file.
#[inline]
pub(crate) fn plain(bytes: &[u8]) -> u32 {
    let mut hasher = new_hasher();
    hasher.update(bytes);
    hasher.finalize()
}

/// An empty hasher. It is cloned from one per thread, because `Hasher::new` tests the features of the
/// processor, which costs a third of a short checksum.
#[inline]
pub(crate) fn new_hasher() -> Hasher {
    thread_local! {
        static EMPTY: Hasher = Hasher::new();
    }
    EMPTY.with(Hasher::clone)
}

/// The checksum of a value, computed from the checksums and lengths of its chunks.
pub(crate) fn combine(chunks: impl IntoIterator<Item = (u32, u64)>) -> u32 {
    let mut all = Hasher::new();
    for (sum, length) in chunks {
        all.combine(&Hasher::new_with_initial_len(sum, length));
    }
    all.finalize()
}

/// Collects short pieces and hashes them together. Below a few hundred bytes, the constant cost of a CRC call
/// dominates.
pub(crate) struct BufferedHasher {
    hasher: crc32fast::Hasher,
    buffer: [u8; Self::BYTES],
    /// The number of bytes in `buffer` that are not hashed yet.
    buffered: usize,
}

impl BufferedHasher {
    const BYTES: usize = 512;

    /// Continues with `hasher`.
    pub(crate) fn new(hasher: crc32fast::Hasher) -> Self {
        Self { hasher, buffer: [0; Self::BYTES], buffered: 0 }
    }

    /// Adds a piece. If it does not fit into the buffer, the buffer is hashed first.
    #[inline]
    pub(crate) fn update(&mut self, piece: &[u8]) {
        if piece.len() > Self::BYTES - self.buffered {
            self.hasher.update(&self.buffer[..self.buffered]);
            self.buffered = 0;
            // A long piece is worth a call of its own, and needs no copy.
            if piece.len() > Self::BYTES / 2 {
                self.hasher.update(piece);
                return;
            }
        }
        self.buffer[self.buffered..self.buffered + piece.len()].copy_from_slice(piece);
        self.buffered += piece.len();
    }

    /// Hashes the buffered bytes and returns the hasher.
    pub(crate) fn finish(mut self) -> crc32fast::Hasher {
        self.hasher.update(&self.buffer[..self.buffered]);
        self.hasher
    }
}

#[cfg(test)]
mod tests {
    use super::{BufferedHasher, Salt, combine, finish_salted, plain};
    use crate::numbers::FrameNumber;

    #[test]
    fn chunk_checksums_combine_to_that_of_the_whole() {
        let bytes: Vec<u8> = (0..200_000u32).map(|i| (i * 7).to_le_bytes()[0]).collect();
        let chunks = bytes.chunks(65_536).map(|c| (plain(c), c.len() as u64));
        assert_eq!(combine(chunks), plain(&bytes));
        assert_eq!(combine([]), plain(b""));
    }

    #[test]
    fn every_part_of_the_salt_counts() {
        let salt = Salt { nonce: [1; 16], epoch: 2, number: FrameNumber(3), offset: 128 };
        let sum = |salt: Salt| finish_salted(salt.hasher());
        let others = [
            Salt { nonce: [2; 16], ..salt },
            Salt { epoch: 3, ..salt },
            Salt { number: FrameNumber(4), ..salt },
            Salt { offset: 136, ..salt },
        ];
        for other in others {
            assert_ne!(sum(salt), sum(other), "{other:?}");
        }
    }

    #[test]
    fn pieces_that_are_gathered_have_the_sum_of_all() {
        let bytes: Vec<u8> = (0..20_000u32).map(|n| u8::try_from(n * n % 251).unwrap()).collect();
        // Each case cuts the bytes into pieces of three alternating lengths: short ones, and lengths around
        // half of the buffer and around all of it.
        for lengths in [[1, 4, 28], [0, 255, 256], [257, 511, 512], [513, 3, 5_000]] {
            let mut buffered = BufferedHasher::new(crc32fast::Hasher::new());
            let mut remaining = &bytes[..];
            let mut next_lengths = lengths.into_iter().cycle();
            while !remaining.is_empty() {
                let length = remaining.len().min(next_lengths.next().unwrap());
                buffered.update(&remaining[..length]);
                remaining = &remaining[length..];
            }
            assert_eq!(buffered.finish().finalize(), crc32fast::hash(&bytes));
        }
    }
}
