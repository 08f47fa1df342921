//! `Tables`: the tables that a plain range must spare, and the cut of a range around them.
//!
//! A range is *plain* unless it lies within the keys of one table's name, as the ranges of a table's own calls
//! do. A plain range leaves out the rows of all tables that the catalog lists. This file has that rule, and its
//! siblings apply it to views, commits and watches.
//!
//! Invariant: a token that may read a range may also read the definitions that `definitions_in` selects for it.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_core::draft::prefix_span;
use pentad_core::turns::Span;

use super::{CATALOG, catalog_key, split_catalog_key};
use crate::{Consistency, Error, ErrorKind, Items, KeyRange, Keyspace, Result, Row, Scan, View};

/// `key` up to and including its first NUL; `None` without a NUL.
#[inline]
fn through_first_nul(key: &[u8]) -> Option<&[u8]> {
    key.iter().position(|byte| *byte == 0).map(|at| &key[..=at])
}

/// The start of the table to which `key` would belong; `None` if no table can have this key.
#[inline]
pub(super) fn start_of(key: &[u8]) -> Option<&[u8]> {
    through_first_nul(key).filter(|start| start.len() > 1 && str::from_utf8(start).is_ok())
}

/// The least start of a table that can have keys in `range`.
fn least_start(range: &KeyRange) -> &[u8] {
    match &range.start {
        Bound::Included(key) | Bound::Excluded(key) => through_first_nul(key).unwrap_or(key),
        Bound::Unbounded => b"",
    }
}

/// Whether `range` is plain, and so must spare tables. A single key and an empty range are not plain.
#[inline]
pub fn is_plain(range: &KeyRange) -> bool {
    has_plain_bounds(range.as_slices())
}

/// [`is_plain`] for borrowed bounds.
#[inline]
pub(crate) fn has_plain_bounds((lower, upper): (Bound<&[u8]>, Bound<&[u8]>)) -> bool {
    let (Bound::Included(first) | Bound::Excluded(first)) = lower else { return true };
    let (Bound::Included(end) | Bound::Excluded(end)) = upper else { return true };
    let Some(start @ [name @ .., _nul]) = through_first_nul(first) else { return first < end };
    let ends_with_table = matches!(upper, Bound::Excluded(_)) && end.strip_prefix(name) == Some(&[1]);
    !ends_with_table && !end.starts_with(start) && first < end
}

/// The keys of the catalog for the tables of `namespace` that can have rows in `range`.
pub(super) fn definitions_in(namespace: &str, range: &KeyRange) -> KeyRange {
    let in_catalog = |key: &[u8]| Bytes::from(catalog_key(namespace, key));
    let end = match &range.end {
        Bound::Unbounded => KeyRange::prefix(in_catalog(b"")).end,
        end => end.as_ref().map(|key| in_catalog(key)),
    };
    KeyRange { start: Bound::Included(in_catalog(least_start(range))), end }
}

/// Names the remedy for a token that may write a range, but not read it.
fn explain_denial(error: Error) -> Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    error.context("in a store with tables, a range needs a token that may read it, to spare their rows")
}

/// Some tables of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    starts: BTreeSet<Bytes>,
    /// The number of entries of the catalog that were read, even if some were no definitions.
    entries_read: u64,
}

impl Tables {
    /// The tables that `range` must spare in `view`, which is a view of `namespace`.
    pub async fn within(view: &dyn View, namespace: &str, range: &KeyRange) -> Result<Self> {
        if !view.may_have_tables() || !is_plain(range) || namespace == CATALOG {
            return Ok(Self::default());
        }
        let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(Self::default()) };
        Self::collect(catalog.scan(Scan::keys(definitions_in(namespace, range)))).await
    }

    /// The tables of `namespace` that `catalog` now lists for `range`, and the newest commit.
    pub(super) async fn listed_now(
        catalog: &dyn Keyspace,
        namespace: &str,
        range: &KeyRange,
        consistency: Consistency,
    ) -> Result<(u64, Self)> {
        let scan = Scan::keys(definitions_in(namespace, range));
        let (sequence, definitions) = catalog.scan(scan, consistency).await.map_err(explain_denial)?;
        Ok((sequence, Self::collect(definitions).await?))
    }

    async fn collect(mut definitions: Items<Row>) -> Result<Self> {
        let mut tables = Self::default();
        while let Some(definition) = definitions.try_next().await.map_err(explain_denial)? {
            tables.entries_read += 1;
            if let Some((_namespace, start)) = split_catalog_key(&definition.key) {
                tables.insert(start);
            }
        }
        Ok(tables)
    }

    pub(super) fn entries_read(&self) -> u64 {
        self.entries_read
    }

    /// Whether there is no table.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Adds the table whose keys begin with `start`, and returns whether it is new. Ignores other bytes.
    pub(crate) fn insert(&mut self, start: &[u8]) -> bool {
        let is_new = start_of(start) == Some(start) && !self.starts.contains(start);
        is_new && self.starts.insert(Bytes::copy_from_slice(start))
    }

    /// The starts of the tables that have keys in `range`, ascending.
    pub(crate) fn starts_in<'t>(&'t self, range: &'t KeyRange) -> impl Iterator<Item = &'t Bytes> {
        let from_first =
            self.starts.range::<[u8], _>((Bound::Included(least_start(range)), Bound::Unbounded));
        let up_to_end = KeyRange { start: Bound::Unbounded, end: range.end.clone() };
        from_first.take_while(move |start| up_to_end.holds(start))
    }

    /// Whether `key` is a row of one of the tables.
    #[inline]
    pub(crate) fn has_row(&self, key: &[u8]) -> bool {
        through_first_nul(key).is_some_and(|start| self.starts.contains(start))
    }

    /// All keys of the table that has the row `key`; `None` for a plain key.
    #[inline]
    pub(crate) fn span_around(&self, key: &[u8]) -> Option<Span> {
        through_first_nul(key).filter(|_| self.has_row(key)).map(prefix_span)
    }

    /// The parts of `range` between the tables, ascending.
    pub fn cut(&self, range: &KeyRange) -> Vec<KeyRange> {
        let mut rest = range.clone().into_span();
        let mut parts = Vec::new();
        for start in self.starts_in(range) {
            let table = prefix_span(start);
            parts.push(rest.start..table.start);
            rest.start = table.end;
        }
        // Without a table, the range keeps the form of its bounds.
        if parts.is_empty() {
            return vec![range.clone()];
        }
        parts.push(rest);
        parts.into_iter().filter(|part| !part.is_empty()).map(KeyRange::of).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries all bounds and keys around two tables, against the rule for single keys.
    #[test]
    fn f47_a_cut_range_has_exactly_its_plain_keys() {
        let keys =
            ["", "\0", "a", "a\0", "a\0\0", "a\0k", "a\x01", "ab", "ab\0k", "b", "b\0", "b\0k", "b\x01", "c"];
        let mut tables = Tables::default();
        assert_eq!(
            [&b"a\0"[..], b"b\0", b"a", b"\0"].map(|start| tables.insert(start)),
            [true, true, false, false]
        );
        let bounds_of = |key: &'static str| [Bound::Included(Bytes::from(key)), Bound::Excluded(key.into())];
        let bounds = Vec::from_iter(keys.into_iter().flat_map(bounds_of).chain([Bound::Unbounded]));
        for (start, end) in bounds.iter().flat_map(|start| bounds.iter().map(move |end| (start, end))) {
            let range = KeyRange { start: start.clone(), end: end.clone() };
            let held = Vec::from_iter(keys.map(str::as_bytes).into_iter().filter(|key| range.holds(key)));
            let parts = tables.cut(&range);
            for key in keys.map(str::as_bytes) {
                let is_row = key.starts_with(b"a\0") || key.starts_with(b"b\0");
                let times_held = parts.iter().filter(|part| part.holds(key)).count();
                assert_eq!(times_held, usize::from(held.contains(&key) && !is_row), "{key:?} in {range:?}");
                if is_row && held.contains(&key) {
                    let definition = catalog_key("n", &key[..2]);
                    assert!(definitions_in("n", &range).holds(&definition), "{key:?} in {range:?}");
                }
            }
            let has_one_name =
                held.windows(2).all(|pair| through_first_nul(pair[0]) == through_first_nul(pair[1]));
            assert!(is_plain(&range) || has_one_name, "{range:?}");
        }
        assert_eq!(
            ["", "a", "a\0", "a\0k"].map(|prefix| is_plain(&KeyRange::prefix(prefix))),
            [true, true, false, false]
        );
    }
}
