//! The part of a key that a record holds: eight bytes, and how much of the key they cover.
//!
//! Invariant: two windows at the same place of two keys with the same bytes before it order as the keys do, unless
//! both are equal and open-ended; only then are there bytes that neither shows. A [`Lens`] moves windows between
//! places without a look at the key.

/// Bytes in a window.
pub(super) const WIDTH: usize = 8;

/// The key goes on behind the window.
const OPEN: u8 = 9;

/// Some bytes of a key from a given place on. The derived order is the order of keys, see the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Window {
    /// The bytes, the first in the highest place, zeros where the key has ended.
    pub(crate) piece: u64,
    /// The bytes that the key has from the place on if they all are in the window (0 to 8), else 9.
    tail: u8,
}

impl Window {
    /// The window of a key of which `rest` is what lies behind the place.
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

    /// A window as a record holds it: the piece, and the tail as [`Window::tail`] gave it.
    #[inline]
    pub(crate) fn of_parts(piece: u64, tail: u8) -> Self {
        Self { piece, tail: tail.min(OPEN) }
    }

    /// Four bits: the bytes left of the key where it ends within the window, else 9.
    #[inline]
    pub(crate) fn tail(self) -> u8 {
        self.tail
    }

    /// Whether the key ends within the window, so that nothing of it is unknown.
    #[inline]
    pub(crate) fn is_whole(self) -> bool {
        self.tail < OPEN
    }

    /// The bytes of the key that the window holds.
    pub(crate) fn len(self) -> usize {
        usize::from(self.tail).min(WIDTH)
    }

    /// The leading bytes that two windows share, which tells nothing about where the keys end.
    pub(crate) fn shared(self, other: Self) -> usize {
        let bytes = (self.piece ^ other.piece).leading_zeros() / 8;
        usize::try_from(bytes).expect("eight at most").min(self.len()).min(other.len())
    }
}

/// Turns the windows of one block into windows at another place of the same keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lens {
    /// The bytes of the stem from the new place on.
    front: u64,
    /// How many bytes the new place lies before the old one.
    before: usize,
    /// How many bytes it lies behind it; one of the two is 0.
    behind: usize,
}

impl Lens {
    /// From behind `stem` to `place`, counted from the start of the key.
    pub(crate) fn new(stem: Stem<'_>, place: usize) -> Self {
        let length = stem.len();
        let front = if place < length { stem.front(place) } else { 0 };
        Self { front, before: length.saturating_sub(place), behind: place.saturating_sub(length) }
    }

    /// The window at the new place. Where that lies behind the old one, what the window lacks must be known: the
    /// old window is whole.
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

/// Bytes of a stem behind the prefix of its run, at most. Keys that share more are told apart by reading the log.
pub(super) const STEM_MAX: usize = 256;

/// See the module.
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

    /// The bytes from `place` to the end of the part in which it lies; empty at the end alone.
    #[inline]
    fn part_from(self, place: usize) -> &'a [u8] {
        match place.checked_sub(self.run.len()) {
            None => &self.run[place..],
            Some(place) => &self.block[place..],
        }
    }

    /// The bytes that both begin with.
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

    /// The byte at `place`, which lies within the stem.
    pub(crate) fn byte(self, place: usize) -> u8 {
        self.part_from(place)[0]
    }

    /// Up to eight bytes from `place` on, the first in the highest place.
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

    /// Writes the bytes from `place` on behind what is in `out`.
    pub(crate) fn write_from(self, place: usize, out: &mut Vec<u8>) {
        let first = self.part_from(place);
        out.extend_from_slice(first);
        if place < self.run.len() {
            out.extend_from_slice(self.block);
        }
    }
}

/// The bytes that both slices begin with.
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
