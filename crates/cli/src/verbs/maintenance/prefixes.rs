//! Finds the largest key prefixes of a keyspace, for the chart of `stats`.
//!
//! The *prefix* of a key ends with its first separator: `user:` for `user:1`. If all keys begin alike, such
//! as with `/registry/`, the prefix ends with the first separator after that shared part: `/registry/pods/`.
//!
//! The survey lists keys page by page, and asks for the lengths of a few values in each page. It has a
//! limited time, and one huge prefix must not hide the others. So it works in three steps:
//!
//! 1. It pages through the keyspace. When one prefix fills a whole page, it skips the rest of that prefix.
//! 2. It returns to the skipped prefixes, and counts them in turns, one page each.
//! 3. If the time runs out, it estimates the keys of the skipped prefixes that are still uncounted.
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
/// The most value lengths to ask for, for one prefix in one page.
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
    /// The number includes the store's estimate for the keys that were not counted.
    Estimated,
    /// The survey has stopped before it had counted all keys, and has no estimate for the others.
    AtLeast,
}

/// The prefixes of a keyspace.
pub(super) struct Survey {
    /// The empty prefix stands for the keys without one.
    pub(super) prefixes: BTreeMap<Vec<u8>, Usage>,
    /// Whether the survey has seen every prefix.
    pub(super) is_complete: bool,
    /// The length of the beginning that all keys share, such as `/registry/`.
    shared_length: usize,
}

/// A prefix that has filled a page, and the range of its remaining keys.
struct SkippedPrefix {
    prefix: Vec<u8>,
    uncounted: KeyRange,
}

impl Survey {
    /// Surveys the keys of `place`. It reads one page, and further pages while `may_continue` returns true.
    pub(super) fn of(place: &Place, mut may_continue: impl FnMut() -> bool) -> Result<Self> {
        let mut survey =
            Self { prefixes: BTreeMap::new(), is_complete: false, shared_length: find_shared_length(place)? };
        let mut skipped = survey.find_prefixes(place, &mut may_continue)?;
        // The skipped prefixes take turns, one page each.
        while may_continue()
            && let Some(mut current) = skipped.pop_front()
        {
            let keys = survey.add_page(place, &current.uncounted)?;
            if let Some(last_key) = last_of_full_page(&keys) {
                current.uncounted.start = Bound::Excluded(last_key.clone());
                skipped.push_back(current);
            }
        }
        for unfinished in skipped {
            survey.estimate_uncounted(place, unfinished)?;
        }
        Ok(survey)
    }

    /// Pages through the keyspace, and skips the rest of each prefix that fills a page. Returns the skipped
    /// prefixes.
    fn find_prefixes(
        &mut self,
        place: &Place,
        mut may_continue: impl FnMut() -> bool,
    ) -> Result<VecDeque<SkippedPrefix>> {
        let mut unseen = KeyRange::ALL;
        let mut skipped = VecDeque::new();
        loop {
            let keys = self.add_page(place, &unseen)?;
            let Some(last_key) = last_of_full_page(&keys) else {
                self.is_complete = true;
                return Ok(skipped);
            };
            unseen.start = Bound::Excluded(last_key.clone());

            let prefix = prefix_of(last_key, self.shared_length);
            // The keys without a further separator lie anywhere between the others, so they are never
            // skipped.
            let has_own_separator = prefix.len() > self.shared_length;
            let fills_page = has_own_separator && keys[0].starts_with(prefix);
            if fills_page && let Bound::Excluded(prefix_end) = KeyRange::prefix(prefix).end {
                let uncounted =
                    KeyRange { start: unseen.start.clone(), end: Bound::Excluded(prefix_end.clone()) };
                skipped.push_back(SkippedPrefix { prefix: prefix.to_vec(), uncounted });
                unseen.start = Bound::Included(prefix_end);
            }

            if !may_continue() {
                // The unseen range may have more keys with this prefix, and more keys without a separator.
                self.mark_as_lower_bound(prefix);
                self.mark_as_lower_bound(&last_key[..self.shared_length]);
                return Ok(skipped);
            }
        }
    }

    fn mark_as_lower_bound(&mut self, prefix: &[u8]) {
        if let Some(usage) = self.prefixes.get_mut(prefix) {
            usage.count = Count::AtLeast;
        }
    }

    /// Adds an estimate for the uncounted keys of a prefix. If the place makes no estimates, the count of the
    /// prefix stays a lower bound.
    fn estimate_uncounted(&mut self, place: &Place, skipped: SkippedPrefix) -> Result<()> {
        let usage = self.prefixes.entry(skipped.prefix).or_default();
        usage.count = Count::AtLeast;
        if place.capabilities().estimates {
            // The store estimates the bytes on disk, whereas the survey counts those before compression.
            let uncounted_keys = wait(place.held()?.estimate_keys(skipped.uncounted))?;
            let bytes_per_key = usage.bytes / usage.keys.max(1);
            usage.bytes += bytes_per_key * uncounted_keys;
            usage.keys += uncounted_keys;
            usage.count = Count::Estimated;
        }
        Ok(())
    }

    /// Reads the first page of `range`, adds its keys to their prefixes, and returns the keys.
    fn add_page(&mut self, place: &Place, range: &KeyRange) -> Result<Vec<Bytes>> {
        let rows = place.rows(Scan { limit: PAGE_KEYS, ..Scan::keys(range.clone()) })?;
        let keys = rows.map(|row| Ok(row?.key)).collect::<Result<Vec<_>>>()?;
        let is_whole_keyspace = *range == KeyRange::ALL && keys.len() < PAGE_KEYS;
        let shared = self.shared_length;

        // The keys of each prefix are cut into slices. A keyspace that fits one page is measured key by key.
        let mut slices = Vec::new();
        for group in keys.chunk_by(|key, next| prefix_of(key, shared) == prefix_of(next, shared)) {
            let slice_keys = if is_whole_keyspace { 1 } else { group.len().div_ceil(SAMPLES) };
            slices.extend(group.chunks(slice_keys));
        }

        // The value of the middle key of a slice stands for all values of that slice.
        let middle_keys = Vec::from_iter(slices.iter().map(|slice| Lookup::Key(&slice[slice.len() / 2])));
        for (slice, info) in slices.iter().zip(wait(place.held()?.info_many(&middle_keys))?) {
            let usage = self.prefixes.entry(prefix_of(&slice[0], shared).to_vec()).or_default();
            let value_length = info.map_or(0, |info| info.length);
            usage.keys += slice.len() as u64;
            usage.bytes += slice.iter().map(|key| key.len() as u64 + value_length).sum::<u64>();
        }
        Ok(keys)
    }
}

/// The last key of a full page. `None` if the page is not full, and so has ended its range.
fn last_of_full_page(keys: &[Bytes]) -> Option<&Bytes> {
    keys.get(PAGE_KEYS - 1)
}

/// The key through its first separator after `shared_length` bytes. Without such a separator, the prefix is
/// just those shared bytes. A separator in the first byte of the key does not count.
fn prefix_of(key: &[u8], shared_length: usize) -> &[u8] {
    let separator = (shared_length.max(1)..key.len()).find(|at| SEPARATORS.contains(&key[*at]));
    &key[..separator.map_or(shared_length, |at| at + 1)]
}

/// The length of the beginning that all keys share, judged by the first and the last key.
///
/// For the keys from `/registry/pods/a` to `/registry/roles/b`, it is `/registry/`. For the keys from
/// `user:1` to `user:9` it is empty: they have no separator after `user:`, so `user:` is the prefix to show.
fn find_shared_length(place: &Place) -> Result<usize> {
    let first_key_of = |scan: Scan| -> Result<Bytes> {
        let row = place.rows(Scan { limit: 1, ..scan })?.next().transpose()?;
        Ok(row.map(|row| row.key).unwrap_or_default())
    };
    let first = first_key_of(Scan::keys(KeyRange::ALL))?;
    let last = first_key_of(Scan { reverse: true, ..Scan::keys(KeyRange::ALL) })?;
    // The comparison stops at the NUL after a table's name. The keys within a table are binary, so their
    // bytes are no separators.
    let equal_bytes = first.iter().zip(&last).take_while(|(one, other)| one == other && **one != 0).count();
    let shared_length = length_through_last_separator(&first[..equal_bytes]);
    let has_further_level =
        [&first, &last].iter().any(|key| prefix_of(key, shared_length).len() > shared_length);
    if has_further_level {
        return Ok(shared_length);
    }
    // The last shared level is the only prefix that the keys have, so the shared part ends before that level.
    Ok(length_through_last_separator(&first[..shared_length.saturating_sub(1)]))
}

/// Zero if `bytes` has no separator.
fn length_through_last_separator(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| SEPARATORS.contains(byte)).map_or(0, |at| at + 1)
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
        // The huge prefix has 8,000 entries of 11 + 1 bytes. One entry of 8 + 992 bytes follows it.
        let mut batch = Batch::new();
        for number in 0..8_000 {
            batch.put(format!("/app/a:{number:04}"), "v");
        }
        batch.put("/app/b/1", vec![0; 992]);
        place.commit_blocking(batch).unwrap();
        let survey = |pages: usize| {
            // The survey reads its first page without asking.
            let mut further_pages = 1..pages;
            Survey::of(&place, || further_pages.next().is_some()).unwrap()
        };

        assert!(!survey(1).is_complete);

        // The second page skips the huge prefix, whose keys are then estimated to within a tenth.
        let short = survey(2);
        assert!(short.is_complete);
        assert_eq!(short.prefixes[&b"/app/b/"[..]], Usage { keys: 1, bytes: 1_000, count: Count::Exact });
        let huge = short.prefixes[&b"/app/a:"[..]];
        assert!(huge.count == Count::Estimated && huge.keys.abs_diff(8_000) < 800, "{huge:?}");

        // Twenty pages are enough to count all keys.
        assert_eq!(
            survey(20).prefixes[&b"/app/a:"[..]],
            Usage { keys: 8_000, bytes: 96_000, count: Count::Exact }
        );
    }
}
