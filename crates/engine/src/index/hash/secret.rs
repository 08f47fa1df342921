//! Mixes the secret of the store into every hash.
//!
//! Invariant: mixing is a permutation, so different hashes stay different. Key hashes are not keyed, but an
//! attacker without the secret cannot craft keys that fall into one page.

use std::fmt;

/// A hash after mixing. Its bits choose the page, the fingerprint and the home line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mixed(pub(super) u64);

impl Mixed {
    /// One bit, counted from the top.
    #[inline]
    pub(super) fn bit(self, from_top: u32) -> bool {
        (self.0 << from_top) >> 63 == 1
    }
}

/// A random number that is private to the store.
pub(super) struct Secret([u64; 2]);

impl Secret {
    pub(super) fn new(secret: u64) -> Self {
        Self([secret, secret.rotate_left(32)])
    }

    /// The 64-bit finalizer of MurmurHash3 (Austin Appleby), with the secret mixed in twice. Each step is
    /// invertible.
    #[inline]
    pub(super) fn mix(&self, hash: u64) -> Mixed {
        let mut mixed = hash ^ self.0[0];
        mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        mixed ^= self.0[1];
        mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        Mixed(mixed ^ (mixed >> 33))
    }
}

// The secret stays out of logs.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
