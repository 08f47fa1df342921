//! Range tombstones: the two system entries of a commit that deletes a large range (`docs/format.md` §6). A
//! system entry holds metadata of the store, and belongs to no user keyspace.
//!
//! 1. The *list of deleted keys* names each key that the commit deletes. [`KeyList`] encodes it, and
//!    [`DeletedKeys`] decodes it. Only readers of the commit itself, such as watches, use the list.
//! 2. The range tombstone deletes the keys. It has no value, and its key is a [`RangeKey`].
//!
//! The bounds of a range are full keys.
//!
//! Invariant: the key of a range tombstone contains the deleted range. So every reader of the entry knows the
//! range, and the checksum of the frame covers it.

use std::ops::{Bound, ControlFlow};

use super::bytes::{length_u64, put_at, put_varint, take_varint, u32_at, u64_at};
use super::keyspace::Keyspace;
use super::limits::KEY_BYTES_MAX;
use super::space::Space;
use crate::format::keyspace::Bounds;
use crate::numbers::Sequence;

/// The prefix of the keys of range tombstones.
pub(crate) const RANGES: &[u8] = b"pentad/range/";
/// The key of the entries that list deleted keys.
pub(crate) const DELETED_KEYS: &[u8] = b"pentad/deleted-keys";

/// The fields of fixed size in the key of a range tombstone: the sequence, the number within the commit, the
/// namespace, the length of the lower bound, and whether there is an upper bound.
const FIXED_FIELDS_BYTES: usize = 8 + 4 + 4 + 4 + 1;

/// The commit that wrote a range tombstone, and the number of the tombstone in it.
pub(crate) type RangeId = (Sequence, u32);

/// A half-open range of keys in one space: the store's own keys, or the keys of namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeySpan {
    pub(crate) space: Space,
    /// The inclusive lower bound, in its full form.
    pub(crate) lower: Vec<u8>,
    /// The exclusive upper bound; `None` if there is none.
    pub(crate) upper: Option<Vec<u8>>,
}

impl KeySpan {
    /// The half-open range that has the same keys as these bounds.
    pub(crate) fn new(space: Space, (lower, upper): Bounds) -> Self {
        // The least key above `key` is `key` followed by a zero byte.
        let successor = |mut key: Vec<u8>| {
            key.push(0);
            key
        };
        let lower = match lower {
            Bound::Unbounded => Vec::new(),
            Bound::Included(key) => key,
            Bound::Excluded(key) => successor(key),
        };
        let upper = match upper {
            Bound::Unbounded => None,
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(key),
        };
        Self { space, lower, upper }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.upper.as_ref().is_some_and(|upper| *upper <= self.lower)
    }

    /// Whether the range contains a key.
    #[inline]
    pub(crate) fn holds(&self, space: Space, key: &[u8]) -> bool {
        self.space == space
            && self.lower.as_slice() <= key
            && self.upper.as_ref().is_none_or(|upper| key < upper.as_slice())
    }

    /// The lower and the upper bound of the range.
    pub(crate) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let upper = self.upper.as_ref().map_or(Bound::Unbounded, |upper| Bound::Excluded(upper.as_slice()));
        (Bound::Included(&self.lower), upper)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RangeKey {
    pub(crate) id: RangeId,
    pub(crate) span: KeySpan,
}

impl RangeKey {
    /// The commit that wrote the range tombstone.
    pub(crate) fn sequence(&self) -> Sequence {
        let (sequence, _) = self.id;
        sequence
    }

    /// Whether the encoded key for `span` stays within the limit on the length of keys.
    pub(crate) fn fits(span: &KeySpan) -> bool {
        let upper_length = span.upper.as_ref().map_or(0, Vec::len);
        RANGES.len() + FIXED_FIELDS_BYTES + span.lower.len() + upper_length <= KEY_BYTES_MAX
    }

    /// The bytes of the key. Its numbers are big-endian.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { id: (sequence, number), span: KeySpan { space, lower, upper } } = self;
        let lower_length = u32::try_from(lower.len()).expect("a key is shorter");
        [
            RANGES,
            &sequence.0.to_be_bytes(),
            &number.to_be_bytes(),
            &space.keyspace(lower).number().to_be_bytes(),
            &lower_length.to_be_bytes(),
            lower,
            &[u8::from(upper.is_some())],
            upper.as_deref().unwrap_or_default(),
        ]
        .concat()
    }

    /// Decodes a key; `None` if it is not valid.
    pub(crate) fn decode(key: &[u8]) -> Option<Self> {
        let rest = key.strip_prefix(RANGES)?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (namespace, rest) = rest.split_first_chunk()?;
        let (lower_length, rest) = rest.split_first_chunk()?;
        let lower_length = usize::try_from(u32::from_be_bytes(*lower_length)).ok()?;
        let (lower, rest) = rest.split_at_checked(lower_length)?;

        // One byte says whether an upper bound follows.
        let upper = match rest.split_first()? {
            (0, []) => None,
            (1, upper) => Some(upper.to_vec()),
            _ => return None,
        };

        // The lower bound of a range in a namespace must begin with the number of that namespace.
        let space = match u32::from_be_bytes(*namespace) {
            0 => Space::Keys,
            namespace if Keyspace::numbered(namespace)? == Keyspace::of_full(lower) => Space::Named,
            _ => return None,
        };
        let id = (Sequence(u64::from_be_bytes(*sequence)), u32::from_be_bytes(*number));
        Some(Self { id, span: KeySpan { space, lower: lower.to_vec(), upper } })
    }
}

// A list of deleted keys begins with three little-endian numbers, at these offsets.
const POSITION_AT: usize = 0;
const NAMESPACE_AT: usize = 4;
const COUNT_AT: usize = 8;
/// The number of bytes before the first key in a list.
const LIST_HEADER_BYTES: usize = 16;

/// Builds the list of the keys that a commit deletes with a range, in order.
///
/// The list is front-coded: each key has the length of the prefix that it shares with the key before it, the
/// length of the rest, and the rest. After `apple`, the key `apply` becomes `4, 1, y`.
#[derive(Debug)]
pub(crate) struct KeyList {
    /// The list so far. Its header stays zero until [`Self::finish`].
    bytes: Vec<u8>,
    /// The key that was pushed last.
    last: Vec<u8>,
    count: u64,
}

impl Default for KeyList {
    fn default() -> Self {
        Self { bytes: vec![0; LIST_HEADER_BYTES], last: Vec::new(), count: 0 }
    }
}

impl KeyList {
    /// Appends a key, without the number of its namespace.
    pub(crate) fn push(&mut self, key: &[u8]) {
        let shared = key.iter().zip(&self.last).take_while(|(new, last)| new == last).count();
        put_varint(&mut self.bytes, length_u64(shared));
        put_varint(&mut self.bytes, length_u64(key.len() - shared));
        self.bytes.extend_from_slice(&key[shared..]);
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
        self.count += 1;
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn bytes(&self) -> u64 {
        length_u64(self.bytes.len())
    }

    /// The finished list for a keyspace. The keys were deleted after the first `position` entries of their
    /// commit.
    pub(crate) fn finish(mut self, keyspace: Keyspace, position: u32) -> Vec<u8> {
        put_at(&mut self.bytes, POSITION_AT, &position.to_le_bytes());
        put_at(&mut self.bytes, NAMESPACE_AT, &keyspace.number().to_le_bytes());
        put_at(&mut self.bytes, COUNT_AT, &self.count.to_le_bytes());
        self.bytes
    }
}

/// Reads a list of deleted keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeletedKeys<'a> {
    /// How many entries the commit had written before it deleted the range.
    pub(crate) position: u32,
    /// The number of the keyspace; 0 for the store's own.
    pub(crate) namespace: u32,
    count: u64,
    /// The front-coded keys, which are not validated yet.
    keys: &'a [u8],
}

impl<'a> DeletedKeys<'a> {
    /// Decodes the header of a list; `None` if `bytes` are too short.
    pub(crate) fn new(bytes: &'a [u8]) -> Option<Self> {
        let keys = bytes.get(LIST_HEADER_BYTES..)?;
        Some(Self {
            position: u32_at(bytes, POSITION_AT),
            namespace: u32_at(bytes, NAMESPACE_AT),
            count: u64_at(bytes, COUNT_AT),
            keys,
        })
    }

    /// Visits the keys in order until `visit` breaks; `None` if the list is invalid.
    pub(crate) fn each(&self, mut visit: impl FnMut(&[u8]) -> ControlFlow<()>) -> Option<()> {
        let mut unread = self.keys;
        let mut key = Vec::new();
        for _ in 0..self.count {
            let shared = take_length(&mut unread)?;
            let suffix_length = take_length(&mut unread)?;
            let (suffix, after_suffix) = unread.split_at_checked(suffix_length)?;
            unread = after_suffix;
            // `key` still holds the previous key.
            if shared > key.len() || shared + suffix_length > KEY_BYTES_MAX {
                return None;
            }
            key.truncate(shared);
            key.extend_from_slice(suffix);
            if visit(&key).is_break() {
                return Some(());
            }
        }
        unread.is_empty().then_some(())
    }
}

/// Takes the length of a prefix or a suffix, a varint, from the start of `bytes`.
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    /// Each byte has seven bits of the number, and a key is shorter than 2^21 bytes.
    const VARINT_BYTES_MAX: u32 = 3;
    usize::try_from(take_varint(bytes, VARINT_BYTES_MAX)?).ok()
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::KeySpan;
    use super::{DeletedKeys, KeyList, RangeKey};
    use crate::format::keyspace::Keyspace;
    use crate::format::limits::KEY_BYTES_MAX;
    use crate::format::space::Space;
    use crate::numbers::Sequence;

    /// The keys of an encoded list; `None` if the list is invalid.
    fn read(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
        let mut keys = Vec::new();
        let visit = |key: &[u8]| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        };
        DeletedKeys::new(bytes)?.each(visit).map(|()| keys)
    }

    #[test]
    fn a_list_gives_back_its_keys_and_nothing_else() {
        let long = [7; KEY_BYTES_MAX];
        let keys: [&[u8]; 6] = [b"", b"a", b"ab", b"ac", b"b", &long];
        let mut list = KeyList::default();
        for key in keys {
            list.push(key);
        }
        let bytes = list.finish(Keyspace::numbered(3).unwrap(), 17);
        let header = DeletedKeys::new(&bytes).unwrap();
        assert_eq!((header.position, header.namespace), (17, 3));
        assert_eq!(read(&bytes).unwrap(), keys);

        // A list that is too short or too long is invalid.
        for cut in 0..bytes.len() {
            assert_eq!(read(&bytes[..cut]), None, "cut to {cut} bytes");
        }
        assert_eq!(read(&[&bytes[..], &[0]].concat()), None);
    }

    #[test]
    fn the_key_of_a_tombstone_says_what_it_deletes() {
        let full = |key: &[u8]| Keyspace::numbered(9).unwrap().full(key).into_owned();
        for span in [
            KeySpan { space: Space::Keys, lower: Vec::new(), upper: None },
            KeySpan { space: Space::Keys, lower: b"log:".to_vec(), upper: Some(b"log;".to_vec()) },
            KeySpan { space: Space::Named, lower: full(b""), upper: Some(full(b"x")) },
        ] {
            let range = RangeKey { id: (Sequence(300), 2), span };
            let key = range.encode();
            assert_eq!(RangeKey::decode(&key), Some(range));
            assert_eq!(RangeKey::decode(&key[..key.len() / 2]), None);
        }

        // A bound of the greatest length leaves no space for the other fields.
        let lower = vec![1; KEY_BYTES_MAX];
        assert!(!RangeKey::fits(&KeySpan { space: Space::Keys, lower, upper: None }));
    }
}
