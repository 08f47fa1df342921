//! Seeded random numbers for the tests.

/// A small generator (splitmix64, Sebastiano Vigna).
pub(in crate::index::hash) struct Dice(pub(in crate::index::hash) u64);

impl Dice {
    pub(in crate::index::hash) fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        spread(self.0) % sides
    }
}

/// A different hash for every number.
pub(in crate::index::hash) fn spread(number: u64) -> u64 {
    let mut mixed = number;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
