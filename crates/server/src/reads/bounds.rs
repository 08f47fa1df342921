//! Converts the bounds of a request to a range of keys.

use pentad_keyspace::KeyRange;
use pentad_protocol::Failure;
use pentad_protocol::wire::Bounds;

/// The range of keys within `bounds`. `None` means all keys.
pub fn range_of(bounds: Option<&Bounds>) -> Result<KeyRange, Failure> {
    let Some(bounds) = bounds else { return Ok(KeyRange::ALL) };
    if bounds.prefix {
        if !bounds.end.is_empty() || bounds.end_inclusive || bounds.start_exclusive {
            return Err(Failure::invalid("bounds by prefix have a start and nothing else"));
        }
        return Ok(KeyRange::prefix(&bounds.start));
    }
    let (start, end) = bounds.ends();
    Ok(KeyRange { start: start.cloned(), end: end.cloned() })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn key(bytes: &'static [u8]) -> Bytes {
        Bytes::from_static(bytes)
    }

    #[test]
    fn f16_bounds_mean_what_the_protocol_says() {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let ends = |bounds: Option<&Bounds>| range_of(bounds).map(|range| (range.start, range.end));
        assert_eq!(ends(None).unwrap(), (Unbounded, Unbounded));
        assert_eq!(ends(Some(&Bounds::all())).unwrap(), (Included(key(b"")), Unbounded));
        let bounds = Bounds { start: key(b"a"), end: key(b"b"), ..Bounds::default() };
        assert_eq!(ends(Some(&bounds)).unwrap(), (Included(key(b"a")), Excluded(key(b"b"))));
        let bounds = Bounds { start_exclusive: true, end_inclusive: true, ..bounds };
        assert_eq!(ends(Some(&bounds)).unwrap(), (Excluded(key(b"a")), Included(key(b"b"))));
        let empty = Bounds { end_inclusive: true, ..Bounds::default() };
        assert_eq!(ends(Some(&empty)).unwrap(), (Included(key(b"")), Included(key(b""))));
        let end = |prefix: &'static [u8]| ends(Some(&Bounds::prefix(prefix))).unwrap().1;
        assert_eq!(end(b"a"), Excluded(key(b"b")));
        assert_eq!(end(b"a\xff\xff"), Excluded(key(b"b")));
        assert_eq!(end(b"\xff"), Unbounded);
        assert_eq!(end(b""), Unbounded);
        assert!(ends(Some(&Bounds { prefix: true, ..bounds })).is_err());
    }
}
