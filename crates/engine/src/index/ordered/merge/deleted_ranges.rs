//! Tests cheaply whether a record may lie in a deleted range, by the eight key bytes of the record.
//!
//! Invariant: the test has no false negatives. After a positive answer, the merge checks the key in the log.

use std::cmp::Ordering;

use super::filter::MergeFilter;
use crate::index::ordered::run::PartialKey;

/// The deleted ranges, reduced to key words.
#[derive(Debug, Default)]
pub(crate) struct DeletedRanges {
    /// The first and the last key word of each range.
    key_words: Vec<(u64, u64)>,
}

impl DeletedRanges {
    /// The deleted ranges among the keys that begin with `prefix`, as key words after that prefix.
    pub(crate) fn after_prefix(prefix: &[u8], filter: &impl MergeFilter) -> Self {
        let key_word = |bound: &[u8]| PartialKey::of(&bound[prefix.len()..]).key_word;
        let bounds = |(lower, upper): (&[u8], Option<&[u8]>)| {
            let first = match compare_to_prefix(lower, prefix) {
                Ordering::Less => 0,
                Ordering::Equal => key_word(lower),
                Ordering::Greater => return None,
            };
            let last = match upper.map(|upper| (compare_to_prefix(upper, prefix), upper)) {
                Some((Ordering::Less, _)) => return None,
                Some((Ordering::Equal, upper)) => key_word(upper),
                Some((Ordering::Greater, _)) | None => u64::MAX,
            };
            Some((first, last))
        };
        Self { key_words: filter.deleted_ranges().filter_map(bounds).collect() }
    }

    /// Whether there are no deleted ranges.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.key_words.is_empty()
    }

    /// Whether a key with this key word may be deleted.
    #[inline]
    pub(super) fn may_hold(&self, key_word: u64) -> bool {
        self.key_words.iter().any(|(first, last)| (*first..=*last).contains(&key_word))
    }
}

/// Whether a bound lies before, among or after the keys with a prefix.
fn compare_to_prefix(bound: &[u8], prefix: &[u8]) -> Ordering {
    if bound.starts_with(prefix) { Ordering::Equal } else { bound.cmp(prefix) }
}

#[cfg(test)]
mod tests {
    use super::DeletedRanges;
    use crate::format::address::Address;
    use crate::index::ordered::merge::filter::{KeepAll, MergeFilter, SeenBy};
    use crate::index::ordered::run::PartialKey;

    #[derive(Debug)]
    struct Range(&'static [u8], Option<&'static [u8]>);

    impl MergeFilter for Range {
        fn superseded(&self, newer: Address, older: Address) -> SeenBy {
            KeepAll.superseded(newer, older)
        }

        fn ended(&self, address: Address) -> Option<(SeenBy, bool)> {
            KeepAll.ended(address)
        }

        fn deleted_ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
            std::iter::once((self.0, self.1))
        }
    }

    #[test]
    fn the_test_for_deleted_keys_has_no_false_negatives() {
        let keys: [&[u8]; 7] = [b"a", b"log:", b"log:1", b"log:12345678901", b"log:2", b"log;", b"x"];
        for prefix in [&b""[..], b"lo", b"log:"] {
            for lower in [&b""[..], b"a", b"log:", b"log:12345678", b"m"] {
                for upper in [None, Some(&b"b"[..]), Some(b"log:123456789"), Some(b"log;"), Some(b"zz")] {
                    let deleted = DeletedRanges::after_prefix(prefix, &Range(lower, upper));
                    for key in keys.iter().filter(|key| key.starts_with(prefix)) {
                        let is_in = lower <= *key && upper.is_none_or(|upper| *key < upper);
                        let may_be = deleted.may_hold(PartialKey::of(&key[prefix.len()..]).key_word);
                        assert!(may_be || !is_in, "{key:?} behind {prefix:?} in {lower:?}..{upper:?}");
                    }
                }
            }
        }
        let far = DeletedRanges::after_prefix(b"log:", &Range(b"a", Some(b"b")));
        assert!(far.is_empty(), "no key of the run is deleted");
    }
}
