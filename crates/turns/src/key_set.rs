//! `KeySet`: the keys of a turn or of a write, in bounded memory.
//!
//! Invariant: a set has at least the keys that were added. A large set also has keys between close neighbours.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::span::{Cut, Span, join, merge};

/// A larger set joins its closest ranges. This holds about 7,000 short keys.
const BYTES_MAX: usize = 1 << 20;

/// Keys of any namespaces. The empty name means the main keyspace.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    namespaces: BTreeMap<String, Vec<Span>>,
    pub(crate) is_unknown: bool,
    /// The bytes that were added since the spans were last sorted.
    added_bytes: usize,
}

fn bytes_of(span: &Span) -> usize {
    size_of::<Span>() + span.start.key().len() + span.end.key().len()
}

fn common_prefix(a: &Cut, b: &Cut) -> usize {
    a.key().iter().zip(b.key()).take_while(|(a, b)| a == b).count()
}

impl KeySet {
    /// The set of a write that may change any key.
    pub fn unknown() -> Self {
        Self { is_unknown: true, ..Self::default() }
    }

    /// Adds one key.
    pub fn add_key(&mut self, namespace: &str, key: &[u8]) {
        self.add(namespace, Cut::around(Bytes::copy_from_slice(key)));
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

    #[doc(hidden)]
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, &[Span])> {
        self.namespaces.iter().map(|(name, spans)| (&name[..], &spans[..]))
    }

    /// Whether all keys are in this namespace.
    pub(crate) fn has_only(&self, namespace: &str) -> bool {
        // The name is usually empty, and `memcmp` is slow on its dangling pointer.
        let is_same = |(name, _): (&String, _)| name.bytes().eq(namespace.bytes());
        self.namespaces.len() == 1 && self.namespaces.first_key_value().is_some_and(is_same)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.namespaces.values().flatten().map(bytes_of).sum()
    }

    /// Sorts and merges the spans, as `covers`, `overlaps` and `join_neighbours` require. While the set is too large,
    /// joins the closer half of all neighbours: those whose common prefix is at least the median.
    pub(crate) fn sort(&mut self) {
        self.added_bytes = 0;
        for spans in self.namespaces.values_mut() {
            merge(spans);
        }
        while self.bytes() > BYTES_MAX {
            let pairs = self.namespaces.values().flat_map(|spans| spans.windows(2));
            let mut prefixes = Vec::from_iter(pairs.map(|pair| common_prefix(&pair[0].end, &pair[1].start)));
            prefixes.sort_unstable();
            let Some(median) = prefixes.get(prefixes.len() / 2) else { break };
            self.join_neighbours(*median);
        }
    }

    /// Adds the keys between neighbours that have at least `prefix` bytes in common.
    pub(crate) fn join_neighbours(&mut self, prefix: usize) {
        for spans in self.namespaces.values_mut() {
            join(spans, |end, start| common_prefix(end, start) >= prefix);
        }
    }

    pub(crate) fn covers(&self, namespace: &str, span: &Span) -> bool {
        let first = self.namespaces.get(namespace).and_then(|spans| first_after(spans, &span.start));
        first.is_some_and(|own| own.start <= span.start && span.end <= own.end)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let overlap = |(name, own): (&String, &Vec<Span>)| {
            let Some(other) = other.namespaces.get(name) else { return false };
            let (fewer, more) = if own.len() < other.len() { (own, other) } else { (other, own) };
            fewer.iter().any(|span| first_after(more, &span.start).is_some_and(|next| next.start < span.end))
        };
        self.is_unknown || other.is_unknown || self.namespaces.iter().any(overlap)
    }
}

/// The first span that ends after `cut`.
fn first_after<'s>(spans: &'s [Span], cut: &Cut) -> Option<&'s Span> {
    spans.get(spans.partition_point(|span| span.end <= *cut))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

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
        assert!(!turn.overlaps(&keys("", ["b"])) && !turn.overlaps(&keys("o", [""])));
        assert!(!keys("", ["a", "c"]).overlaps(&keys("", ["b", "d", "a\0"])));
        assert!(turn.covers("n", &Cut::span(&("b".."c"))) && !turn.covers("n", &Cut::span(&("b"..="c"))));
    }

    #[test]
    fn f24_a_large_set_keeps_its_keys_and_leaves_other_prefixes_out() {
        let names = || (0..30_000).map(|number| format!("{}:{number}", ["a", "z"][number % 2]));
        let set = keys("", names());
        assert!(set.bytes() <= BYTES_MAX);
        assert!(names().all(|key| set.covers("", &Cut::around(key.into()))));
        assert!(!set.overlaps(&keys("", ["m:1"])));
    }
}
