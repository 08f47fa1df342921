//! Converts etcd's `key` and `range_end` to key ranges and watch filters.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::{KeyRange, WatchFilter};
use tonic::Status;

use crate::errors;

/// Without `range_end` the range is one key. With a zero byte it has no end.
pub(crate) fn range_of(key: &Bytes, range_end: &Bytes) -> Result<KeyRange, Status> {
    // A zero byte as the key stands for the first one.
    let start = if key[..] == [0] { Bytes::new() } else { key.clone() };
    let end = match &range_end[..] {
        _ if key.is_empty() => return Err(errors::no_key()),
        [] => return Ok(KeyRange::only(key.clone())),
        [0] => Bound::Unbounded,
        _ => Bound::Excluded(range_end.max(&start).clone()),
    };
    Ok(KeyRange { start: Bound::Included(start), end })
}

/// The key of a request without `range_end`.
pub(crate) fn single_key(range: &KeyRange) -> Option<&Bytes> {
    if let Bound::Included(key) = &range.end { Some(key) } else { None }
}

/// The narrowest filter that passes all keys of the range.
pub(crate) fn filter_of(range: &KeyRange) -> WatchFilter {
    let (Bound::Included(start), Bound::Excluded(end)) = (&range.start, &range.end) else {
        return single_key(range).cloned().map_or(WatchFilter::All, WatchFilter::Key);
    };
    let alike = start.iter().zip(end).take_while(|(start, end)| start == end).count();
    WatchFilter::Prefix(if *range == KeyRange::prefix(start) { start.clone() } else { start.slice(..alike) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_those_of_etcd() {
        let range = |key: &'static [u8], end: &'static [u8]| range_of(&key.into(), &end.into()).unwrap();
        let one = range(b"a", b"");
        assert!(one.holds(b"a") && !one.holds(b"a\0") && !one.holds(b"b") && single_key(&one).is_some());
        let from = range(b"b", b"\0");
        assert!(from.holds(b"b") && from.holds(b"\xff") && !from.holds(b"a"));
        assert!(range(b"\0", b"\0").holds(b""));
        let prefix = range(b"user:", b"user;");
        assert!(prefix.holds(b"user:1") && !prefix.holds(b"user;"));
        assert_eq!(filter_of(&prefix), WatchFilter::prefix("user:"));
        assert_eq!(filter_of(&range(b"user:1", b"user:7")), WatchFilter::prefix("user:"));
        assert_eq!(range(b"b", b"a"), KeyRange::new("b".."b"));
        assert!(range_of(&Bytes::new(), &Bytes::new()).is_err());
    }
}
