//! `KeySet`: the keys of a turn or of a write, in bounded memory.
//!
//! The queue of turns compares two sets to decide whether one turn or write must wait for another.
//!
//! A set has a list of spans for each namespace; a single key is a span too. Adding only appends to a list. `sort`
//! then orders and merges the spans, and the searches rely on that order. If the set is too large, `sort` also
//! joins close neighbours: `user:17` and `user:42` become one span.
//!
//! A set can also stand for unknown keys. Only `overlaps` heeds that flag; `covers` looks at the spans alone.
//!
//! A set counts as too large beyond about 7,000 separate keys.
//!
//! Invariant: a set has at least the keys that were added. A large set also has keys between close
//! neighbours.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::turns::span::{Cut, Span, join, merge};

/// A set above this size joins its closest spans. The size is enough for about 7,000 short keys.
const BYTES_MAX: usize = 1 << 20;

/// Keys of any namespaces. The empty name means the main keyspace.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    namespaces: BTreeMap<String, Vec<Span>>,
    /// Whether the set may have any key of any namespace. Such a set overlaps every set.
    pub(crate) is_unknown: bool,
    /// The bytes that were added since the spans were last sorted. `add` sorts when they exceed `BYTES_MAX`,
    /// so an unsorted set can take about twice that size.
    added_bytes: usize,
}

/// The memory that a span takes, with its two keys.
fn bytes_of(span: &Span) -> usize {
    size_of::<Span>() + span.start.key().len() + span.end.key().len()
}

fn common_prefix_length(a: &Cut, b: &Cut) -> usize {
    a.key().iter().zip(b.key()).take_while(|(a, b)| a == b).count()
}

impl KeySet {
    /// The set of a write that may change any key.
    pub fn unknown() -> Self {
        Self { is_unknown: true, ..Self::default() }
    }

    /// Adds one key.
    pub fn add_key(&mut self, namespace: &str, key: &[u8]) {
        self.add(namespace, Cut::around(Bytes::copy_from_slice(crate::limits::clip_key(key))));
    }

    /// Adds all keys of a namespace.
    pub fn add_namespace(&mut self, namespace: &str) {
        self.add(namespace, Cut::START..Cut::END);
    }

    /// Adds a range.
    pub fn add(&mut self, namespace: &str, span: Span) {
        self.added_bytes += bytes_of(&span);
        match self.namespaces.get_mut(namespace) {
            Some(spans) => spans.push(span),
            None => {
                self.namespaces.insert(namespace.to_owned(), vec![span]);
            }
        }
        if self.added_bytes > BYTES_MAX {
            self.sort();
        }
    }

    /// Adds the keys of another set.
    pub fn extend(&mut self, other: Self) {
        self.is_unknown |= other.is_unknown;
        for (namespace, spans) in other.namespaces {
            for span in spans {
                self.add(&namespace, span);
            }
        }
        self.sort();
    }

    /// The name of each namespace, with its spans.
    #[doc(hidden)]
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, &[Span])> {
        self.namespaces.iter().map(|(name, spans)| (&name[..], &spans[..]))
    }

    pub(crate) fn has_only(&self, namespace: &str) -> bool {
        // Compare byte by byte. The name is usually empty, and `==` would call `memcmp`, which is slow on the
        // dangling pointer of an empty string.
        let is_namespace = |(name, _): (&String, _)| name.bytes().eq(namespace.bytes());
        self.namespaces.len() == 1 && self.namespaces.first_key_value().is_some_and(is_namespace)
    }

    /// The memory that all spans take.
    pub(crate) fn bytes(&self) -> usize {
        self.namespaces.values().flatten().map(bytes_of).sum()
    }

    /// Sorts and merges the spans, as `covers`, `overlaps` and `join_neighbours` require. Then shrinks the
    /// set to `BYTES_MAX`, as far as joining neighbours can.
    pub(crate) fn sort(&mut self) {
        self.added_bytes = 0;
        for spans in self.namespaces.values_mut() {
            merge(spans);
        }
        // Each round joins the closer half of all neighbours.
        while self.bytes() > BYTES_MAX {
            let Some(median) = self.median_prefix_length() else { break };
            self.join_neighbours(median);
        }
    }

    /// The median length of the prefix that two neighbouring spans share. `None` if no namespace has two
    /// spans.
    fn median_prefix_length(&self) -> Option<usize> {
        let pairs = self.namespaces.values().flat_map(|spans| spans.windows(2));
        let mut lengths =
            Vec::from_iter(pairs.map(|pair| common_prefix_length(&pair[0].end, &pair[1].start)));
        lengths.sort_unstable();
        lengths.get(lengths.len() / 2).copied()
    }

    /// Joins the neighbouring spans that share a prefix of at least `prefix_length_min` bytes. This adds the
    /// keys between those spans.
    pub(crate) fn join_neighbours(&mut self, prefix_length_min: usize) {
        for spans in self.namespaces.values_mut() {
            join(spans, |end, start| common_prefix_length(end, start) >= prefix_length_min);
        }
    }

    /// Whether one span of this sorted set contains all of `span`.
    pub(crate) fn covers(&self, namespace: &str, span: &Span) -> bool {
        let Some(spans) = self.namespaces.get(namespace) else { return false };
        let candidate = first_ending_after(spans, &span.start);
        candidate.is_some_and(|candidate| candidate.start <= span.start && span.end <= candidate.end)
    }

    /// Whether two sorted sets may share a key.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        if self.is_unknown || other.is_unknown {
            return true;
        }
        self.namespaces.iter().any(|(name, spans)| {
            other.namespaces.get(name).is_some_and(|other_spans| spans_overlap(spans, other_spans))
        })
    }
}

/// Whether two sorted lists of spans overlap. Each span of the shorter list is looked up in the longer list.
fn spans_overlap(a: &[Span], b: &[Span]) -> bool {
    let (shorter, longer) = if a.len() < b.len() { (a, b) } else { (b, a) };
    shorter
        .iter()
        .any(|span| first_ending_after(longer, &span.start).is_some_and(|next| next.start < span.end))
}

/// The first of the sorted `spans` that ends after `cut`.
fn first_ending_after<'s>(spans: &'s [Span], cut: &Cut) -> Option<&'s Span> {
    spans.get(spans.partition_point(|span| span.end <= *cut))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A sorted set of single keys in one namespace.
    pub(crate) fn keys(namespace: &str, keys: impl IntoIterator<Item: ToString>) -> KeySet {
        let mut set = KeySet::default();
        for key in keys {
            set.add_key(namespace, key.to_string().as_bytes());
        }
        set.sort();
        set
    }

    #[test]
    fn sets_overlap_only_in_a_key_of_one_namespace() {
        let mut turn = KeySet::default();
        for span in [Cut::span(&("x"..)), Cut::span(&("b".."c")), Cut::span(&("bb"..="bc"))] {
            turn.add("n", span);
        }
        turn.sort();

        let overlaps = |key| turn.overlaps(&keys("n", [key]));
        assert_eq!(["a", "b", "bz", "c", "zz"].map(overlaps), [false, true, true, false, true]);

        // Keys of other namespaces do not overlap.
        assert!(!turn.overlaps(&keys("", ["b"])) && !turn.overlaps(&keys("o", [""])));

        // Different single keys do not overlap, even if they are adjacent, like "a" and "a\0".
        assert!(!keys("", ["a", "c"]).overlaps(&keys("", ["b", "d", "a\0"])));

        // The set ends before "c".
        assert!(turn.covers("n", &Cut::span(&("b".."c"))) && !turn.covers("n", &Cut::span(&("b"..="c"))));
    }

    #[test]
    fn f24_a_large_set_keeps_its_keys_and_leaves_other_prefixes_out() {
        // About four times as many keys as fit: "a:0", "z:1", "a:2" and so on.
        let names = || (0..30_000).map(|number| format!("{}:{number}", ["a", "z"][number % 2]));
        let set = keys("", names());

        assert!(set.bytes() <= BYTES_MAX);
        assert!(names().all(|key| set.covers("", &Cut::around(key.into()))));
        assert!(!set.overlaps(&keys("", ["m:1"])));
    }
}
