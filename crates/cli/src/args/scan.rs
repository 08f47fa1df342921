//! The arguments of `scan`, and `key_range`, which combines a prefix and two bounds into one range for
//! `scan`, `del`, `export` and `copy`. The doc comments on the struct and its fields are the text of
//! `--help`.

use std::ffi::OsString;
use std::ops::Bound;

use clap::Args;
use pentad_keyspace::{Bytes, KeyRange};

use super::{AsOf, Reading};

/// Arguments of `scan`.
#[derive(Args, Debug)]
pub(crate) struct ScanArgs {
    /// Only the rows of a typed table; commas separate the parts of its keys
    #[arg(long, value_name = "NAME", conflicts_with = "newest_first")]
    pub(crate) table: Option<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "P")]
    pub(crate) prefix: Option<OsString>,
    /// Only keys from this one on
    #[arg(long, value_name = "K")]
    pub(crate) from: Option<OsString>,
    /// Only keys up to and including this one
    #[arg(long, value_name = "K")]
    pub(crate) to: Option<OsString>,
    /// Show at most N rows
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Start with the last key
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Show only keys
    #[arg(long)]
    pub(crate) keys: bool,
    /// On a terminal, do not shorten long values
    #[arg(long)]
    pub(crate) full: bool,
    /// Show only the number of keys
    #[arg(long, conflicts_with_all = ["limit", "reverse", "keys", "at"])]
    pub(crate) count: bool,
    /// Show an estimate of keys and bytes, without reading them
    #[arg(long, conflicts_with_all = ["limit", "reverse", "keys", "count", "at"])]
    pub(crate) estimate: bool,
    /// Order by write time, newest first; entries without a key appear as #HASH
    #[arg(long, conflicts_with_all = ["prefix", "from", "to", "reverse", "count", "estimate", "at"])]
    pub(crate) newest_first: bool,
    /// Print a token for the next page [default limit: 1000]
    #[arg(long, conflicts_with_all = ["count", "estimate", "newest_first", "at"])]
    pub(crate) paged: bool,
    /// Continue after the page that printed this token, with the same options
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["count", "estimate", "newest_first", "at"])]
    pub(crate) resume: Option<String>,
    #[command(flatten)]
    pub(crate) as_of: AsOf,
    #[command(flatten)]
    pub(crate) reading: Reading,
}

/// The keys that begin with `prefix` and lie between `from` and `to`, both included.
pub(crate) fn key_range(prefix: Option<Bytes>, from: Option<Bytes>, to: Option<Bytes>) -> KeyRange {
    let prefix = prefix.unwrap_or_default();
    // The range is the intersection, so it has the later of the two starts and the earlier of the two ends.
    let prefix_end = KeyRange::prefix(&prefix).end;
    let end = match (to, prefix_end) {
        (Some(to), Bound::Excluded(after_prefix)) if to >= after_prefix => Bound::Excluded(after_prefix),
        (Some(to), _) => Bound::Included(to),
        (None, prefix_end) => prefix_end,
    };
    let start = from.unwrap_or_default().max(prefix);
    KeyRange { start: Bound::Included(start), end }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Short keys of few bytes, so that they often share prefixes. The bytes include the lowest and the
    /// highest, which are the special cases at the end of a prefix.
    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(&[0, b'a', 0xfe, 0xff][..]), 0..4).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn f16_bounds_hold_exactly_the_keys_that_every_option_allows(
            prefix in prop::option::of(key()),
            from in prop::option::of(key()),
            to in prop::option::of(key()),
            key in key(),
        ) {
            let expected = prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
                && from.as_ref().is_none_or(|from| *from <= key)
                && to.as_ref().is_none_or(|to| key <= *to);
            let is_in_range = key_range(prefix, from, to).holds(&key);
            prop_assert_eq!(is_in_range, expected);
        }
    }

    #[test]
    fn f16_bounds_that_cross_hold_nothing() {
        let a = Some(Bytes::from("a"));
        let b = Some(Bytes::from("b"));
        let from_after_to = key_range(None, b.clone(), a.clone());
        let from_after_prefix = key_range(a, b, None);
        for range in [from_after_to, from_after_prefix] {
            assert!(!["", "a", "ab", "b", "c"].iter().any(|key| range.holds(key.as_bytes())));
        }
    }
}
