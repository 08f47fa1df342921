//! Keys: their hash, their keyspace, and the bounds of their ranges.
//!
//! Each keyspace has a number. Number 0 is the store's *own* keyspace, the default one. The greatest number
//! is for system entries, and every other number is a namespace.
//!
//! The index keeps the keys of all namespaces together, in their full form: the namespace's number in 4
//! big-endian bytes, followed by the key. In the own keyspace, the full form is the key itself.
//!
//! Invariant: full keys differ across namespaces, and sort like the keys within each namespace.

use std::borrow::Cow;
use std::ops::{Bound, RangeBounds};

pub(crate) use pentad_core::keys::{key_hash, prefix_bounds};
use pentad_core::limits::clip_key;

/// The lower and the upper bound of a range of keys.
pub(crate) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(crate) fn borrowed((lower, upper): &Bounds) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice))
}

/// The number of a keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Keyspace(u32);

impl Keyspace {
    pub(crate) const OWN: Self = Self(0);
    /// The keyspace of system entries. No public handle gives access to it.
    pub(crate) const SYSTEM: Self = Self(u32::MAX);
    /// The length of the number in front of a full key of a namespace.
    pub(crate) const BYTES: usize = 4;

    /// The namespace with this number; `None` for the numbers of the two reserved keyspaces.
    #[inline]
    pub(crate) fn numbered(number: u32) -> Option<Self> {
        let keyspace = Self(number);
        (keyspace != Self::OWN && keyspace != Self::SYSTEM).then_some(keyspace)
    }

    pub(crate) fn number(self) -> u32 {
        self.0
    }

    #[inline]
    pub(crate) fn is_own(self) -> bool {
        self == Self::OWN
    }

    /// The namespace of a full key that begins with a number. Returns the own keyspace if `full` is too
    /// short.
    #[inline]
    pub(crate) fn of_full(full: &[u8]) -> Self {
        full.first_chunk().map_or(Self::OWN, |number| Self(u32::from_be_bytes(*number)))
    }

    /// The bits that the keyspace flips in its hashes, so that equal keys of several keyspaces do not compete
    /// for one slot. The own keyspace flips none.
    #[inline]
    fn hash_mask(self) -> u64 {
        /// 2^64 divided by the golden ratio. A product with it spreads a small number over all bits.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        u64::from(self.0).wrapping_mul(SPREAD)
    }

    /// Converts the hash of a key to the hash that the index uses. A second call converts it back.
    #[inline]
    pub(crate) fn mixed(self, hash: u64) -> u64 {
        hash ^ self.hash_mask()
    }

    /// The hash under which the index finds a key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn hash(self, key: &[u8]) -> u64 {
        self.mixed(key_hash(key))
    }

    pub(crate) fn full(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.is_own() { Cow::Borrowed(key) } else { Cow::Owned(self.prefixed(key)) }
    }

    /// The reverse of [`Self::full`]: the key without the number of its namespace.
    #[inline]
    pub(crate) fn strip(self, full: &[u8]) -> &[u8] {
        let start = if self.is_own() { 0 } else { Self::BYTES };
        &full[start.min(full.len())..]
    }

    /// Converts bounds of keys to bounds of full keys. An open end stops at the edge of this namespace.
    pub(crate) fn bounds(self, (lower, upper): Bounds) -> Bounds {
        if self.is_own() {
            return (lower, upper);
        }
        let lower = match lower {
            Bound::Unbounded => Bound::Included(self.prefixed(&[])),
            bound => bound.map(|key| self.prefixed(&key)),
        };
        let upper = match upper {
            // No namespace has the greatest number, so this addition cannot overflow.
            Bound::Unbounded => Bound::Excluded(Self(self.0.saturating_add(1)).prefixed(&[])),
            bound => bound.map(|key| self.prefixed(&key)),
        };
        (lower, upper)
    }

    /// The number of this keyspace, followed by `key`.
    fn prefixed(self, key: &[u8]) -> Vec<u8> {
        [&self.0.to_be_bytes(), clip_key(key)].concat()
    }
}

/// Copies the bounds of a range into owned bytes.
pub(crate) fn bounds_of<K: AsRef<[u8]>>(bounds: &impl RangeBounds<K>) -> Bounds {
    let owned = |bound: Bound<&K>| bound.map(|key| clip_key(key.as_ref()).to_vec());
    (owned(bounds.start_bound()), owned(bounds.end_bound()))
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use super::Keyspace;

    #[test]
    fn f16_bounds_of_a_namespace_hold_its_keys_and_no_others() {
        // A whole namespace reaches from its own number to the next number.
        let one = Keyspace::numbered(1).unwrap();
        let (lower, upper) = one.bounds((Bound::Unbounded, Bound::Unbounded));
        assert_eq!(lower, Bound::Included(vec![0, 0, 0, 1]));
        assert_eq!(upper, Bound::Excluded(vec![0, 0, 0, 2]));

        // The last namespace ends at the number of the system keyspace.
        let last = Keyspace::numbered(u32::MAX - 1).unwrap();
        let (_, upper) = last.bounds((Bound::Unbounded, Bound::Unbounded));
        assert_eq!(upper, Bound::Excluded(vec![0xff; 4]));

        // The two reserved numbers are no namespaces.
        assert_eq!(Keyspace::numbered(0), None);
        assert_eq!(Keyspace::numbered(u32::MAX), None);

        // A full key gives back its key and its namespace, and the namespace changes the hash.
        assert_eq!(one.strip(&one.full(b"key")), b"key");
        assert_eq!(Keyspace::of_full(&one.full(b"")), one);
        assert_ne!(one.hash(b"key"), Keyspace::OWN.hash(b"key"));
    }
}
