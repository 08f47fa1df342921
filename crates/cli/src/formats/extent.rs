//! `Extent`: how much of an input the guesses about its encoding and its format have seen.

/// Whether the first bytes of an input are all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    /// More bytes may follow, so the last character or row may be cut.
    Beginning,
}

impl Extent {
    /// The extent of `start`, which is the result of a read of at most `limit` bytes.
    pub(crate) fn of(start: &[u8], limit: usize) -> Self {
        if start.len() < limit { Self::Whole } else { Self::Beginning }
    }
}
