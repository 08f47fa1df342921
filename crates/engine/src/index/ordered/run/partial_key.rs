//! The parts of a key that a run stores: the prefix of a block, and the partial key of a record.
//!
//! A partial key is eight bytes of a key at some offset, its *depth*, and a length code. A [`Lens`] moves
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
pub(crate) struct Window {
    /// The bytes as a big-endian word, padded with zeros.
    pub(crate) piece: u64,
    /// The number of bytes (0 to 8) if the key ends here, or else 9.
    tail: u8,
}

impl Window {
    /// The partial key at the start of `rest`.
    #[inline]
    pub(crate) fn of(rest: &[u8]) -> Self {
        match rest.first_chunk::<WIDTH>() {
            Some(bytes) if rest.len() > WIDTH => Self { piece: u64::from_be_bytes(*bytes), tail: OPEN },
            Some(bytes) => Self { piece: u64::from_be_bytes(*bytes), tail: 8 },
            None => {
                let piece = rest.iter().fold(0, |piece, byte| piece << 8 | u64::from(*byte));
                let tail = u8::try_from(rest.len()).expect("fewer than eight");
                Self { piece: piece.unbounded_shl(64 - 8 * u32::from(tail)), tail }
            }
        }
    }

    /// Joins the key word and the length code of a record.
    #[inline]
    pub(crate) fn of_parts(piece: u64, tail: u8) -> Self {
        Self { piece, tail: tail.min(OPEN) }
    }

    /// Four bits: the number of bytes if the key ends here, or else 9.
    #[inline]
    pub(crate) fn tail(self) -> u8 {
        self.tail
    }

    /// Whether the key ends here, so that it is completely known.
    #[inline]
    pub(crate) fn is_whole(self) -> bool {
        self.tail < OPEN
    }

    /// The number of key bytes.
    pub(crate) fn len(self) -> usize {
        usize::from(self.tail).min(WIDTH)
    }

    /// The number of leading key bytes that both share.
    pub(crate) fn shared(self, other: Self) -> usize {
        let bytes = (self.piece ^ other.piece).leading_zeros() / 8;
        usize::try_from(bytes).expect("eight at most").min(self.len()).min(other.len())
    }
}

/// Converts the partial keys of one block to another depth.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lens {
    /// The bytes of the block prefix from the new depth on.
    front: u64,
    /// How far the new depth lies before the old one.
    before: usize,
    /// How far it lies after the old one. At least one of the two is 0.
    behind: usize,
}

impl Lens {
    /// Converts from the end of `stem` to `place`, which counts from the start of the key.
    pub(crate) fn new(stem: Stem<'_>, place: usize) -> Self {
        let length = stem.len();
        let front = if place < length { stem.front(place) } else { 0 };
        Self { front, before: length.saturating_sub(place), behind: place.saturating_sub(length) }
    }

    /// The partial key at the new depth. If that depth is greater than the old one, the key must end within
    /// the old partial key.
    #[inline]
    pub(crate) fn apply(self, window: Window) -> Window {
        let Window { piece, tail } = window;
        if self.before > 0 {
            let known = self.before + usize::from(tail);
            let tail = if window.is_whole() && known <= WIDTH { known } else { usize::from(OPEN) };
            let shifted = if self.before < WIDTH { piece >> (8 * self.before) } else { 0 };
            #[expect(clippy::cast_possible_truncation, reason = "nine at most")]
            Window { piece: self.front | shifted, tail: tail as u8 }
        } else if self.behind > 0 {
            let shifted = if self.behind < WIDTH { piece << (8 * self.behind) } else { 0 };
            #[expect(clippy::cast_possible_truncation, reason = "nine at most")]
            Window { piece: shifted, tail: usize::from(tail).saturating_sub(self.behind) as u8 }
        } else {
            window
        }
    }
}

/// A block adds at most this many bytes to the prefix of its run, so that very long common prefixes cannot
/// fill the memory. Keys that share more are compared in the log.
pub(super) const STEM_MAX: usize = 256;

/// The bytes with which all keys of a block begin: the prefix of the run, and then those of the block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stem<'a> {
    /// The common prefix of all keys of the run.
    pub(crate) run: &'a [u8],
    /// The bytes that the keys of the block share after that prefix.
    pub(crate) block: &'a [u8],
}

impl<'a> Stem<'a> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        self.run.len() + self.block.len()
    }

    /// The bytes from `place` to the end of the part that contains it. Empty only at the end of the prefix.
    #[inline]
    fn part_from(self, place: usize) -> &'a [u8] {
        match place.checked_sub(self.run.len()) {
            None => &self.run[place..],
            Some(place) => &self.block[place..],
        }
    }

    /// The length of the common prefix of both.
    pub(crate) fn shared(self, other: Self) -> usize {
        let mut place = 0;
        loop {
            let (ours, theirs) = (self.part_from(place), other.part_from(place));
            let both = ours.len().min(theirs.len());
            let same = shared(&ours[..both], &theirs[..both]);
            place += same;
            if both == 0 || same < both {
                return place;
            }
        }
    }

    /// The byte at `place`, which must lie within the prefix.
    pub(crate) fn byte(self, place: usize) -> u8 {
        self.part_from(place)[0]
    }

    /// Up to eight bytes from `place` on, as a big-endian word.
    pub(crate) fn front(self, place: usize) -> u64 {
        let mut bytes = [0; 8];
        let mut filled = 0;
        while filled < bytes.len() {
            let part = self.part_from(place + filled);
            let taken = part.len().min(bytes.len() - filled);
            if taken == 0 {
                break;
            }
            bytes[filled..filled + taken].copy_from_slice(&part[..taken]);
            filled += taken;
        }
        u64::from_be_bytes(bytes)
    }

    /// Appends the bytes from `place` on to `out`.
    pub(crate) fn write_from(self, place: usize, out: &mut Vec<u8>) {
        let first = self.part_from(place);
        out.extend_from_slice(first);
        if place < self.run.len() {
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
