//! Tests cheaply whether a record may lie in a deleted range, by the eight key bytes of the record.
//!
//! Invariant: the test has no false negatives. After a positive answer, the merge checks the key in the log.

use std::cmp::Ordering;

use super::filter::Keep;
use crate::index::ordered::run::Window;

/// The deleted ranges, reduced to key words.
#[derive(Debug, Default)]
pub(crate) struct DeletedPieces {
    /// The first and the last key word of each range.
    pieces: Vec<(u64, u64)>,
}

impl DeletedPieces {
    /// The deleted ranges among the keys that begin with `prefix`, as key words after that prefix.
    pub(crate) fn behind(prefix: &[u8], keep: &impl Keep) -> Self {
        let piece = |bound: &[u8]| Window::of(&bound[prefix.len()..]).piece;
        let gap = |(lower, upper): (&[u8], Option<&[u8]>)| {
            let first = match place(lower, prefix) {
                Ordering::Less => 0,
                Ordering::Equal => piece(lower),
                Ordering::Greater => return None,
            };
            let last = match upper.map(|upper| (place(upper, prefix), upper)) {
                Some((Ordering::Less, _)) => return None,
                Some((Ordering::Equal, upper)) => piece(upper),
                Some((Ordering::Greater, _)) | None => u64::MAX,
            };
            Some((first, last))
        };
        Self { pieces: keep.deleted_ranges().filter_map(gap).collect() }
    }

    /// Whether there are no deleted ranges.
    #[inline]
    pub(super) fn are_none(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Whether a key with this key word may be deleted.
    #[inline]
    pub(super) fn may_hold(&self, piece: u64) -> bool {
        self.pieces.iter().any(|(first, last)| (*first..=*last).contains(&piece))
    }
}

/// Whether a bound lies before, among or after the keys with a prefix.
fn place(bound: &[u8], prefix: &[u8]) -> Ordering {
    if bound.starts_with(prefix) { Ordering::Equal } else { bound.cmp(prefix) }
}

#[cfg(test)]
mod tests {
    use super::DeletedPieces;
    use crate::format::address::Address;
    use crate::index::ordered::merge::filter::{Keep, KeepAll, Sight};
    use crate::index::ordered::run::Window;

    #[derive(Debug)]
    struct Range(&'static [u8], Option<&'static [u8]>);

    impl Keep for Range {
        fn superseded(&self, newer: Address, older: Address) -> Sight {
            KeepAll.superseded(newer, older)
        }

        fn ended(&self, address: Address) -> Option<(Sight, bool)> {
            KeepAll.ended(address)
        }

        fn deleted_ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
            std::iter::once((self.0, self.1))
        }
    }

    #[test]
    fn every_key_of_a_deleted_range_is_in_its_gap() {
        let keys: [&[u8]; 7] = [b"a", b"log:", b"log:1", b"log:12345678901", b"log:2", b"log;", b"x"];
        for prefix in [&b""[..], b"lo", b"log:"] {
            for lower in [&b""[..], b"a", b"log:", b"log:12345678", b"m"] {
                for upper in [None, Some(&b"b"[..]), Some(b"log:123456789"), Some(b"log;"), Some(b"zz")] {
                    let gaps = DeletedPieces::behind(prefix, &Range(lower, upper));
                    for key in keys.iter().filter(|key| key.starts_with(prefix)) {
                        let is_in = lower <= *key && upper.is_none_or(|upper| *key < upper);
                        let may_be = gaps.may_hold(Window::of(&key[prefix.len()..]).piece);
                        assert!(may_be || !is_in, "{key:?} behind {prefix:?} in {lower:?}..{upper:?}");
                    }
                }
            }
        }
        let far = DeletedPieces::behind(b"log:", &Range(b"a", Some(b"b")));
        assert!(far.are_none(), "nothing of the run is deleted, so nothing is asked");
    }
}
