//! `KeySet`: the keys of a turn or of a write, in bounded memory.
//!
//! Invariant: a set has at least the keys that it was made of. A large set also has the keys between them.

use std::ops::{Bound, Range};

use pentad_client::wire::complete::operation::Kind;
use pentad_client::wire::complete::{Bounds, TurnRequest, Write};
use pentad_client::{Failure, KEY_BYTES_MAX};

use crate::reads::engine_bounds;

/// A set that takes more memory becomes one range.
const BYTES_MAX: usize = 128 << 10;

/// A namespace, and a key in it. `true` stands for the end of the namespace.
type Point<N = String> = (N, bool, Vec<u8>);

/// Sorted ranges that do not overlap; `None` stands for all keys of all namespaces.
#[derive(Debug)]
pub(crate) struct KeySet(Option<Vec<Range<Point>>>);

impl KeySet {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) fn of_turn(request: &TurnRequest) -> Result<Self, Failure> {
        let is_long = |bounds: &Bounds| bounds.start.len().max(bounds.end.len()) > KEY_BYTES_MAX + 1;
        if request.namespace.len() > usize::from(u8::MAX) || request.ranges.iter().any(is_long) {
            return Err(Failure::invalid("the turn names a namespace or a key that is too long to exist"));
        }
        let ranges = request.ranges.iter().map(|bounds| range(&request.namespace, Some(bounds)));
        Ok(Self::new(ranges.collect::<Result<_, _>>()?))
    }

    /// The keys that a write may change.
    pub(crate) fn of_write(write: &Write) -> Self {
        let (mut namespace, mut ranges) = ("", Vec::new());
        for kind in write.kinds() {
            let one = |key: &[u8]| (namespace, false, key.to_vec())..(namespace, false, after(key));
            match kind {
                Kind::Put(put) => ranges.push(one(&put.key)),
                Kind::PutStaged(put) => ranges.push(one(&put.key)),
                Kind::Delete(delete) | Kind::DeleteWithHashed(delete) => ranges.push(one(&delete.key)),
                Kind::Increment(increment) => ranges.push(one(&increment.key)),
                Kind::SetExpiry(set) => ranges.push(one(&set.key)),
                Kind::Rename(rename) => ranges.extend([one(&rename.from), one(&rename.to)]),
                // A write with invalid bounds changes nothing.
                Kind::DeleteRange(delete) => ranges.extend(range(namespace, delete.bounds.as_ref())),
                Kind::DropNamespace(dropped) => ranges.extend(range(&dropped.name, None)),
                Kind::Within(selected) => namespace = &selected.name,
                Kind::StagedWrite(_) | Kind::DeleteHashed(_) => return Self::ALL,
                Kind::MakeNamespace(_) | Kind::PutHashed(_) | Kind::Stage(_) | Kind::Tail(_) => {}
            }
        }
        Self::new(ranges)
    }

    fn new(mut ranges: Vec<Range<Point<&str>>>) -> Self {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup_by(|next, last| {
            let is_joined = next.start <= last.end;
            if is_joined && next.end > last.end {
                std::mem::swap(&mut next.end, &mut last.end);
            }
            is_joined
        });
        let bytes = |(namespace, _, key): &Point<&str>| size_of::<Point>() + namespace.len() + key.len();
        if ranges.iter().map(|range| bytes(&range.start) + bytes(&range.end)).sum::<usize>() > BYTES_MAX {
            let last = ranges.len() - 1;
            ranges = vec![ranges[0].start.clone()..ranges[last].end.clone()];
        }
        let owned = |(namespace, is_end, key): Point<&str>| (namespace.to_owned(), is_end, key);
        Self(Some(ranges.into_iter().map(|range| owned(range.start)..owned(range.end)).collect()))
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let (Some(own), Some(other)) = (&self.0, &other.0) else { return true };
        let (fewer, more) = if own.len() < other.len() { (own, other) } else { (other, own) };
        fewer.iter().any(|range| {
            let next = more.partition_point(|other| other.end <= range.start);
            more.get(next).is_some_and(|other| other.start < range.end)
        })
    }
}

fn range<'n>(namespace: &'n str, bounds: Option<&Bounds>) -> Result<Range<Point<&'n str>>, Failure> {
    let (start, end) = engine_bounds(bounds)?;
    let start = match start {
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => after(&key),
        Bound::Unbounded => Vec::new(),
    };
    let (is_end, end) = match end {
        Bound::Included(key) => (false, after(&key)),
        Bound::Excluded(key) => (false, key.to_vec()),
        Bound::Unbounded => (true, Vec::new()),
    };
    Ok((namespace, false, start)..(namespace, is_end, end))
}

/// The next key.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
pub(super) mod tests {
    use pentad_client::wire::complete::{Delete, Namespace};

    use super::*;

    /// The keys of a write that deletes them.
    pub(in crate::state) fn keys(namespace: &str, keys: impl IntoIterator<Item: ToString>) -> KeySet {
        let deletes = keys.into_iter().map(|key| Kind::Delete(Delete { key: key.to_string().into() }));
        let kinds = [Kind::Within(Namespace { name: namespace.to_owned() })].into_iter().chain(deletes);
        KeySet::of_write(&Write { operations: kinds.map(Into::into).collect(), ..Write::default() })
    }

    #[test]
    fn sets_overlap_only_in_a_key_of_one_namespace() {
        let ranges =
            vec![Bounds::prefix("b"), Bounds::prefix("bb"), Bounds { start: "x".into(), ..Bounds::all() }];
        let turn =
            KeySet::of_turn(&TurnRequest { namespace: "n".to_owned(), ranges, release: None }).unwrap();
        let overlaps = |key| turn.overlaps(&keys("n", [key]));
        assert_eq!(["a", "b", "bz", "c", "zz"].map(overlaps), [false, true, true, false, true]);
        assert!(!turn.overlaps(&keys("", ["b"])) && !turn.overlaps(&keys("o", [""])));
        assert!(!keys("", ["a", "c"]).overlaps(&keys("", ["b", "d", "a\0"])));
    }

    #[test]
    fn f24_a_large_set_becomes_one_range() {
        let set = keys("", (10_000..20_000).map(|number| 2 * number));
        assert_eq!(set.0.as_ref().map(Vec::len), Some(1));
        let overlaps = |key| set.overlaps(&keys("", [key]));
        assert_eq!([19_999, 20_000, 39_998, 39_999].map(overlaps), [false, true, true, false]);
    }
}
