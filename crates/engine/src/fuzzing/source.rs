//! Converts the input of a fuzz target to a sequence of decisions, each of which takes the next bytes.
//!
//! Invariant: every input is valid. When all bytes are used, all further decisions are 0. So a fuzzer that
//! changes one byte changes one decision.

/// A sequence of decisions.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The bytes that no decision has used yet.
    rest: &'a [u8],
}

impl<'a> Source<'a> {
    /// Begins with the first of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Whether all bytes are used.
    pub fn is_spent(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    /// The next 8 bytes as a little-endian number.
    pub fn number(&mut self) -> u64 {
        let mut bytes = [0; 8];
        let given = self.take(8);
        bytes[..given.len()].copy_from_slice(given);
        u64::from_le_bytes(bytes)
    }

    /// A number in `0..bound`, from as few bytes as `bound` needs; 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        let mut number = 0;
        // How many different numbers the bytes so far can express.
        let mut expressible = 1_usize;
        while expressible < bound {
            number = (number << 8) | usize::from(self.byte());
            expressible = expressible.saturating_mul(256);
        }
        number.checked_rem(bound).unwrap_or(0)
    }

    /// The next `length` bytes, or fewer at the end.
    pub fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(length.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// The remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        self.take(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Source;

    #[test]
    fn decisions_take_the_bytes_in_order_and_are_0_behind_the_end() {
        let mut source = Source::new(&[7, 1, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5]);
        assert_eq!(source.byte(), 7);
        assert_eq!(source.number(), 1 << 56 | 1);
        assert_eq!(source.below(1), 0, "one choice takes no byte");
        assert_eq!(source.below(256), 2);
        assert_eq!(source.below(257), (3 << 8 | 4) % 257, "257 choices take two bytes");
        assert_eq!(source.take(9), [5]);
        assert!(source.is_spent());
        assert_eq!((source.byte(), source.number(), source.below(10), source.below(0)), (0, 0, 0, 0));
    }
}
