//! The parts of a key that a run stores: the prefix of a block, and the partial key of a record.
//!
//! A partial key is eight bytes of a key at some offset, its *depth*, and a length code. A [`Realigner`] moves
//! partial keys to another depth without reading the keys.
//!
//! Invariant: if two keys agree before a depth, their partial keys at that depth sort like the keys. The
//! exception is a tie: the partial keys are equal and both keys continue.

/// The number of key bytes in a partial key.
pub(super) const WIDTH: usize = 8;

/// The length code of a key that continues after its partial key.
const OPEN: u8 = 9;

/// Up to eight bytes of a key. The derived order is the order of keys, except for ties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartialKey {
    /// The bytes as a big-endian word, padded with zeros.
    pub(crate) key_word: u64,
    /// The number of bytes (0 to 8) if the key ends here, or else 9.
    length_code: u8,
}

impl PartialKey {
    /// The partial key at the start of `rest`.
    #[inline]
    pub(crate) fn of(rest: &[u8]) -> Self {
        match rest.first_chunk::<WIDTH>() {
            Some(bytes) if rest.len() > WIDTH => {
                Self { key_word: u64::from_be_bytes(*bytes), length_code: OPEN }
            }
            Some(bytes) => Self { key_word: u64::from_be_bytes(*bytes), length_code: 8 },
            None => {
                let key_word = rest.iter().fold(0, |key_word, byte| key_word << 8 | u64::from(*byte));
                let length_code = u8::try_from(rest.len()).expect("fewer than eight");
                Self { key_word: key_word.unbounded_shl(64 - 8 * u32::from(length_code)), length_code }
            }
        }
    }

    /// Joins the key word and the length code of a record.
    #[inline]
    pub(crate) fn of_parts(key_word: u64, length_code: u8) -> Self {
        Self { key_word, length_code: length_code.min(OPEN) }
    }

    /// Four bits: the number of bytes if the key ends here, or else 9.
    #[inline]
    pub(crate) fn length_code(self) -> u8 {
        self.length_code
    }

    /// Whether the key ends here, so that it is completely known.
    #[inline]
    pub(crate) fn is_whole(self) -> bool {
        self.length_code < OPEN
    }

    /// The number of key bytes.
    pub(crate) fn len(self) -> usize {
        usize::from(self.length_code).min(WIDTH)
    }

    /// The number of leading key bytes that both share.
    pub(crate) fn shared(self, other: Self) -> usize {
        let bytes = (self.key_word ^ other.key_word).leading_zeros() / 8;
        usize::try_from(bytes).expect("eight at most").min(self.len()).min(other.len())
    }
}

/// Converts the partial keys of one block to another depth.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Realigner {
    /// The bytes of the block prefix from the new depth on.
    front: u64,
    /// How far the new depth lies before the old one.
    before: usize,
    /// How far it lies after the old one. At least one of the two is 0.
    after: usize,
}

impl Realigner {
    /// Converts from the end of `block_prefix` to `depth`, which counts from the start of the key.
    pub(crate) fn new(block_prefix: BlockPrefix<'_>, depth: usize) -> Self {
        let length = block_prefix.len();
        let front = if depth < length { block_prefix.front(depth) } else { 0 };
        Self { front, before: length.saturating_sub(depth), after: depth.saturating_sub(length) }
    }

    /// The partial key at the new depth. If that depth is greater than the old one, the key must end within
    /// the old partial key.
    #[inline]
    pub(crate) fn apply(self, partial_key: PartialKey) -> PartialKey {
        let PartialKey { key_word, length_code } = partial_key;
        if self.before > 0 {
            let known = self.before + usize::from(length_code);
            let length_code =
                if partial_key.is_whole() && known <= WIDTH { known } else { usize::from(OPEN) };
            let shifted = if self.before < WIDTH { key_word >> (8 * self.before) } else { 0 };
            #[expect(clippy::cast_possible_truncation, reason = "nine at most")]
            PartialKey { key_word: self.front | shifted, length_code: length_code as u8 }
        } else if self.after > 0 {
            let shifted = if self.after < WIDTH { key_word << (8 * self.after) } else { 0 };
            #[expect(clippy::cast_possible_truncation, reason = "nine at most")]
            PartialKey {
                key_word: shifted,
                length_code: usize::from(length_code).saturating_sub(self.after) as u8,
            }
        } else {
            partial_key
        }
    }
}

/// A block adds at most this many bytes to the prefix of its run, so that very long common prefixes cannot
/// fill the memory. Keys that share more are compared in the log.
pub(super) const BLOCK_PREFIX_MAX: usize = 256;

/// The bytes with which all keys of a block begin: the prefix of the run, and then those of the block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockPrefix<'a> {
    /// The common prefix of all keys of the run.
    pub(crate) run: &'a [u8],
    /// The bytes that the keys of the block share after that prefix.
    pub(crate) block: &'a [u8],
}

impl<'a> BlockPrefix<'a> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        self.run.len() + self.block.len()
    }

    /// The bytes from `depth` to the end of the part that contains it. Empty only at the end of the prefix.
    #[inline]
    fn part_from(self, depth: usize) -> &'a [u8] {
        match depth.checked_sub(self.run.len()) {
            None => &self.run[depth..],
            Some(depth) => &self.block[depth..],
        }
    }

    /// The length of the common prefix of both.
    pub(crate) fn shared(self, other: Self) -> usize {
        let mut depth = 0;
        loop {
            let (ours, theirs) = (self.part_from(depth), other.part_from(depth));
            let both = ours.len().min(theirs.len());
            let same = shared(&ours[..both], &theirs[..both]);
            depth += same;
            if both == 0 || same < both {
                return depth;
            }
        }
    }

    /// The byte at `depth`, which must lie within the prefix.
    pub(crate) fn byte(self, depth: usize) -> u8 {
        self.part_from(depth)[0]
    }

    /// Up to eight bytes from `depth` on, as a big-endian word.
    pub(crate) fn front(self, depth: usize) -> u64 {
        let mut bytes = [0; 8];
        let mut filled = 0;
        while filled < bytes.len() {
            let part = self.part_from(depth + filled);
            let taken = part.len().min(bytes.len() - filled);
            if taken == 0 {
                break;
            }
            bytes[filled..filled + taken].copy_from_slice(&part[..taken]);
            filled += taken;
        }
        u64::from_be_bytes(bytes)
    }

    /// Appends the bytes from `depth` on to `out`.
    pub(crate) fn write_from(self, depth: usize, out: &mut Vec<u8>) {
        let first = self.part_from(depth);
        out.extend_from_slice(first);
        if depth < self.run.len() {
            out.extend_from_slice(self.block);
        }
    }
}

/// The length of the common prefix of two slices.
#[inline]
pub(crate) fn shared(left: &[u8], right: &[u8]) -> usize {
    let (lefts, _) = left.as_chunks::<8>();
    let (rights, _) = right.as_chunks::<8>();
    for (at, (ours, theirs)) in lefts.iter().zip(rights).enumerate() {
        let differing = u64::from_le_bytes(*ours) ^ u64::from_le_bytes(*theirs);
        if differing != 0 {
            return at * 8 + usize::try_from(differing.trailing_zeros() / 8).expect("below eight");
        }
    }
    let done = lefts.len().min(rights.len()) * 8;
    done + left[done..].iter().zip(&right[done..]).take_while(|(ours, theirs)| ours == theirs).count()
}
