//! Keys: their hash, their keyspace, and the bounds of their ranges. A keyspace is the store's default one or
//! a namespace, and has a number.
//!
//! Invariant: the *full* form of a key in a namespace is the namespace's number in 4 big-endian bytes,
//! followed by the key. Full keys differ across namespaces, and sort like the keys within each one. In the
//! default keyspace, the full form is the key itself.

use std::borrow::Cow;
use std::ops::{Bound, RangeBounds};

/// The 64-bit XXH3 hash (seed 0) of a key. It never changes, because entries can be stored under the hash
/// alone.
///
/// Source: <https://github.com/Cyan4973/xxHash>, XXH3_64bits.
#[inline]
pub fn key_hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The bounds of a range.
pub(crate) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The number of a keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Keyspace(u32);

impl Keyspace {
    /// The store's own keyspace.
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

    /// The namespace of a full key.
    #[inline]
    pub(crate) fn of_full(full: &[u8]) -> Self {
        full.first_chunk().map_or(Self::OWN, |number| Self(u32::from_be_bytes(*number)))
    }

    /// Mixed into the hashes of the keyspace, so that equal keys of several keyspaces do not compete for one
    /// slot.
    #[inline]
    fn mix(self) -> u64 {
        u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    /// Converts the hash of a key to the hash that the index uses, and back.
    #[inline]
    pub(crate) fn mixed(self, hash: u64) -> u64 {
        hash ^ self.mix()
    }

    /// The hash under which the index finds a key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn hash(self, key: &[u8]) -> u64 {
        self.mixed(key_hash(key))
    }

    /// The full form of a key.
    pub(crate) fn full(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.is_own() { Cow::Borrowed(key) } else { Cow::Owned(self.prefixed(key)) }
    }

    /// The key in a full key.
    #[inline]
    pub(crate) fn strip(self, full: &[u8]) -> &[u8] {
        let start = if self.is_own() { 0 } else { Self::BYTES };
        &full[start.min(full.len())..]
    }

    /// The bounds of full keys for bounds of keys.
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

    fn prefixed(self, key: &[u8]) -> Vec<u8> {
        [&self.0.to_be_bytes(), key].concat()
    }
}

/// The bounds of all keys that start with `prefix`: from `prefix` to the least key that is greater than all
/// of them.
pub(crate) fn prefix_bounds(prefix: &[u8]) -> Bounds {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return (Bound::Included(prefix.to_vec()), Bound::Excluded(end));
        }
    }
    (Bound::Included(prefix.to_vec()), Bound::Unbounded)
}

pub(crate) fn bounds_of<K: AsRef<[u8]>>(bounds: &impl RangeBounds<K>) -> Bounds {
    let owned = |bound: Bound<&K>| bound.map(|key| key.as_ref().to_vec());
    (owned(bounds.start_bound()), owned(bounds.end_bound()))
}

#[cfg(test)]
mod tests {
    use super::key_hash;
    use std::ops::Bound;

    use super::Keyspace;

    #[test]
    fn f16_bounds_of_a_namespace_hold_its_keys_and_no_others() {
        let one = Keyspace::numbered(1).unwrap();
        let (lower, upper) = one.bounds((Bound::Unbounded, Bound::Unbounded));
        assert_eq!(lower, Bound::Included(vec![0, 0, 0, 1]));
        assert_eq!(upper, Bound::Excluded(vec![0, 0, 0, 2]));
        let last = Keyspace::numbered(u32::MAX - 1).unwrap();
        let (_, upper) = last.bounds((Bound::Unbounded, Bound::Unbounded));
        assert_eq!(upper, Bound::Excluded(vec![0xff; 4]));
        assert_eq!(Keyspace::numbered(0), None);
        assert_eq!(Keyspace::numbered(u32::MAX), None);
        assert_eq!(one.strip(&one.full(b"key")), b"key");
        assert_eq!(Keyspace::of_full(&one.full(b"")), one);
        assert_ne!(one.hash(b"key"), Keyspace::OWN.hash(b"key"));
    }

    #[test]
    fn golden_values_never_change() {
        assert_eq!(key_hash(b""), 0x2d06_8005_38d3_94c2);
        assert_eq!(key_hash(b"a"), 0xe6c6_32b6_1e96_4e1f);
        assert_eq!(key_hash(b"abc"), 0x78af_5f94_892f_3950);
    }
}
