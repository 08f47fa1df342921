//! Finds the largest prefixes of a keyspace, for `stats`.
//!
//! The survey lists keys page by page, and asks for the lengths of a few values in each page. It skips over a prefix
//! that fills a page, and returns to it after all prefixes are known. So one huge prefix hides no other.
//!
//! Invariant: the caller can stop the survey after any page, and the result says what it has missed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use pentad_keyspace::{Bytes, KeyRange, Lookup, Scan, wait};

use crate::error::Result;
use crate::place::Place;

/// The bytes that end a prefix. NUL ends the name of a table.
const SEPARATORS: &[u8] = b":/|\0";
const PAGE_KEYS: usize = 1_024;
/// The lengths to ask for in a full page.
const SAMPLES: usize = 32;

/// The entries with one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) keys: u64,
    /// An estimate of their keys and values, without compression.
    pub(super) bytes: u64,
    pub(super) count: Count,
}

/// How well the number of keys is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Count {
    #[default]
    Exact,
    Estimated,
    AtLeast,
}

/// The prefixes of a keyspace.
pub(super) struct Survey {
    /// The empty prefix stands for the keys without one.
    pub(super) prefixes: BTreeMap<Vec<u8>, Usage>,
    /// Whether the survey has seen every prefix.
    pub(super) is_complete: bool,
    /// The length of the prefix that all keys share, such as `/registry/`. Prefixes end after it.
    shared: usize,
}

/// A prefix that has filled a page, and the range of its remaining keys.
struct SkippedPrefix {
    prefix: Vec<u8>,
    uncounted: KeyRange,
}

impl Survey {
    /// Reads one page, and further ones while `may_continue`.
    pub(super) fn of(place: &Place, mut may_continue: impl FnMut() -> bool) -> Result<Self> {
        let mut survey =
            Self { prefixes: BTreeMap::new(), is_complete: false, shared: shared_length(place)? };
        let mut skipped = survey.find_prefixes(place, &mut may_continue)?;
        // The skipped prefixes take turns, one page each.
        while may_continue()
            && let Some(mut next) = skipped.pop_front()
        {
            if let Some(last) = survey.add_page(place, &next.uncounted)?.get(PAGE_KEYS - 1) {
                next.uncounted.pass(last.clone(), false);
                skipped.push_back(next);
            }
        }
        for unfinished in skipped {
            survey.estimate_rest(place, unfinished)?;
        }
        Ok(survey)
    }

    /// Pages through the keyspace, and skips the rest of each prefix that fills a page. Returns the skipped prefixes.
    fn find_prefixes(
        &mut self,
        place: &Place,
        mut may_continue: impl FnMut() -> bool,
    ) -> Result<VecDeque<SkippedPrefix>> {
        let mut unseen = KeyRange::ALL;
        let mut skipped = VecDeque::new();
        loop {
            let keys = self.add_page(place, &unseen)?;
            let Some(last) = keys.get(PAGE_KEYS - 1) else {
                self.is_complete = true;
                return Ok(skipped);
            };
            unseen.pass(last.clone(), false);
            let prefix = prefix_of(last, self.shared);
            let fills_page = prefix.len() > self.shared && keys[0].starts_with(prefix);
            if fills_page && let Bound::Excluded(end) = KeyRange::prefix(prefix).end {
                let start = std::mem::replace(&mut unseen.start, Bound::Included(end.clone()));
                let uncounted = KeyRange { start, end: Bound::Excluded(end) };
                skipped.push_back(SkippedPrefix { prefix: prefix.to_vec(), uncounted });
            }
            if !may_continue() {
                for open in [prefix, &last[..self.shared]] {
                    self.prefixes.entry(open.to_vec()).and_modify(|usage| usage.count = Count::AtLeast);
                }
                return Ok(skipped);
            }
        }
    }

    /// Adds an estimate for the keys of a prefix that were not counted. Without estimates, its count is a lower bound.
    fn estimate_rest(&mut self, place: &Place, skipped: SkippedPrefix) -> Result<()> {
        let usage = self.prefixes.entry(skipped.prefix).or_default();
        usage.count = Count::AtLeast;
        if place.capabilities().estimates {
            // The bytes of an estimate assume that all entries of the store have one size.
            let keys = wait(place.held()?.estimate(skipped.uncounted))?.keys;
            usage.bytes += usage.bytes / usage.keys.max(1) * keys;
            usage.keys += keys;
            usage.count = Count::Estimated;
        }
        Ok(())
    }

    /// Counts the first page of `range`, and returns its keys.
    fn add_page(&mut self, place: &Place, range: &KeyRange) -> Result<Vec<Bytes>> {
        let rows = place.rows(Scan { limit: PAGE_KEYS, ..Scan::keys(range.clone()) })?;
        let keys = rows.map(|row| Ok(row?.key)).collect::<Result<Vec<_>>>()?;
        let is_all = *range == KeyRange::ALL && keys.len() < PAGE_KEYS;
        let shared = self.shared;
        // The middle key of each slice stands for the others.
        let mut slices = Vec::new();
        for group in keys.chunk_by(|one, next| prefix_of(one, shared) == prefix_of(next, shared)) {
            slices.extend(group.chunks(if is_all { 1 } else { group.len().div_ceil(SAMPLES) }));
        }
        let lookups = Vec::from_iter(slices.iter().map(|slice| Lookup::Key(&slice[slice.len() / 2])));
        for (slice, info) in slices.iter().zip(wait(place.held()?.info_many(&lookups))?) {
            let usage = self.prefixes.entry(prefix_of(&slice[0], shared).to_vec()).or_default();
            let length = info.map_or(0, |info| info.length);
            usage.keys += slice.len() as u64;
            usage.bytes += slice.iter().map(|key| key.len() as u64 + length).sum::<u64>();
        }
        Ok(keys)
    }
}

/// The key through its first separator after `shared` bytes. A separator at the beginning does not count.
fn prefix_of(key: &[u8], shared: usize) -> &[u8] {
    let separator = (shared.max(1)..key.len()).find(|at| SEPARATORS.contains(&key[*at]));
    &key[..separator.map_or(shared, |at| at + 1)]
}

/// The length of the prefix that all keys share, judged by the first and the last key.
///
/// For the keys from `/registry/pods/a` to `/registry/roles/b`, the shared prefix is `/registry/`. For the keys from
/// `user:1` to `user:9` it is empty, because `user:` is their last level.
fn shared_length(place: &Place) -> Result<usize> {
    let end = |reverse| -> Result<Bytes> {
        let row = place.rows(Scan { reverse, limit: 1, ..Scan::keys(KeyRange::ALL) })?.next().transpose()?;
        Ok(row.map(|row| row.key).unwrap_or_default())
    };
    let first = end(false)?;
    let last = end(true)?;
    // The keys within a table are binary, so they have no separators.
    let common = first.iter().zip(&last).take_while(|(one, other)| one == other && **one != 0).count();
    let shared = first[..common].iter().rposition(|byte| SEPARATORS.contains(byte)).map_or(0, |at| at + 1);
    // Keys such as `user:1` have no further level.
    let has_more = [&first, &last].iter().any(|key| prefix_of(key, shared).len() > shared);
    let outer = first[..shared.saturating_sub(1)].iter().rposition(|byte| SEPARATORS.contains(byte));
    Ok(if has_more { shared } else { outer.map_or(0, |at| at + 1) })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pentad_engine::Store;
    use pentad_keyspace::{At, Batch};
    use pentad_local_backend::Directory;

    use super::*;

    #[test]
    fn a_few_pages_find_the_prefixes_behind_a_huge_one() {
        let directory = tempfile::tempdir().unwrap();
        let keyspace = Arc::new(Directory::new(Store::open(directory.path()).unwrap()));
        let place = Place::new(keyspace, String::new(), None, At::NOW);
        let mut batch = Batch::new();
        for number in 0..8_000 {
            batch.put(format!("/app/a:{number:04}"), "v");
        }
        batch.put("/app/b/1", vec![0; 992]);
        place.commit_blocking(batch).unwrap();
        let survey = |pages: usize| {
            let mut left = 1..pages;
            Survey::of(&place, || left.next().is_some()).unwrap()
        };
        assert!(!survey(1).is_complete);
        let short = survey(2);
        assert!(short.is_complete);
        assert_eq!(short.prefixes[&b"/app/b/"[..]], Usage { keys: 1, bytes: 1_000, count: Count::Exact });
        let huge = short.prefixes[&b"/app/a:"[..]];
        assert!(huge.count == Count::Estimated && huge.keys.abs_diff(8_000) < 800, "{huge:?}");
        assert_eq!(
            survey(20).prefixes[&b"/app/a:"[..]],
            Usage { keys: 8_000, bytes: 96_000, count: Count::Exact }
        );
    }
}
