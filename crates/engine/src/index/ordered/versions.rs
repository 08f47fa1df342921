//! Finds the versions of one key in the ordered index.
//!
//! The hash index has only the newest version of a key, so a read at an older view looks here. The versions
//! lie in several sources.
//!
//! The end of a long key is read from the log. That read fails if the entry is damaged or its segment was
//! removed. Such an unreadable record may belong to the wanted key.
//!
//! Invariant: the versions come newest first. They include damaged long keys that may be this key.

use std::ops::{Bound, Range};

use super::list::RunList;
use super::run::{Keys, Run, Source, is_long};
use crate::format::address::Address;
use crate::index::binary_search::partition;

impl RunList {
    /// Finds the newest version of a key that is not too new, with a binary search in each source. If all
    /// versions are too new, returns the oldest version.
    ///
    /// Returns `None` if the key has no version, or if the search meets an unreadable entry. `is_too_new`
    /// must return `None` for such an entry.
    pub(crate) fn search_version(
        &self,
        key: &[u8],
        keys: &dyn Keys,
        is_too_new: impl Fn(Address) -> Option<bool>,
    ) -> Option<Address> {
        let (sources, buffered) = self.sources((Bound::Included(key), Bound::Included(key)));
        let mut is_readable = true;
        let mut found = None;
        for source in 0..=sources.runs.len() {
            let versions = if source == 0 {
                buffered.clone()
            } else {
                self.readable_versions(&sources.runs[source - 1], key, keys)?
            };
            if versions.is_empty() {
                continue;
            }
            let address = |record| sources.get(source).pointer(record).address();
            let first_old_enough = partition(versions.clone(), |record| {
                let answer = is_too_new(address(record));
                is_readable &= answer.is_some();
                answer == Some(true)
            });
            if first_old_enough < versions.end {
                found = Some(address(first_old_enough));
                break;
            }
            // All versions in this source are too new. Keep the oldest, in case no later source has the key.
            found = Some(address(versions.end - 1));
        }
        if is_readable { found } else { None }
    }

    /// The records of a key in one run. Returns `None` if an unreadable record may belong to the key.
    #[inline]
    fn readable_versions(&self, run: &Run, key: &[u8], keys: &dyn Keys) -> Option<Range<usize>> {
        let unreadable = match run.search(key, keys) {
            Ok(versions) => return Some(versions),
            Err(unreadable) => unreadable,
        };
        // The search found no readable record of the key. An unreadable record that is not damaged has lost
        // its segment. If the run is still in the list, it has learned of every move, so that record is dead.
        let is_none_damaged = run.damaged_among(unreadable.clone(), keys).is_empty();
        let are_all_dead = is_none_damaged && self.is_current(Source::Run(run));
        if are_all_dead || unreadable.is_empty() { Some(0..0) } else { None }
    }

    /// The addresses of all versions of a key, newest first.
    pub(crate) fn versions(&self, key: &[u8], keys: &dyn Keys) -> Vec<Address> {
        loop {
            let (sources, buffered) = self.sources((Bound::Included(key), Bound::Included(key)));
            let mut found = Vec::from_iter(buffered.map(|record| sources.get(0).pointer(record).address()));
            for run in sources.runs.iter() {
                let address = |record| run.pointer(record).address();
                match run.search(key, keys) {
                    Ok(records) => found.extend(records.map(address)),
                    Err(unreadable) => {
                        found.extend(run.damaged_among(unreadable, keys).into_iter().map(address))
                    }
                }
            }
            // A run that a merge has taken out of the list does not learn of moves. The search may then have
            // taken a moved long key for a dead key, so it must start again with the new list.
            if !is_long(key) || self.are_current(&sources.runs) {
                return found;
            }
        }
    }
}
