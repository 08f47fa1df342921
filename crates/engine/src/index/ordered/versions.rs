//! Finds the versions of one key, for reads of older views.
//!
//! Invariant: the versions come newest first. They include damaged long keys that may be this key.

use std::ops::{Bound, Range};

use super::list::RunList;
use super::run::{Keys, Run, Source, is_long, partition};
use crate::format::address::Address;

impl RunList {
    /// The newest version of a key that is not too new, or else its oldest one, by binary search. `None` if it has no
    /// version, or if the search meets an unreadable entry. `is_too_new` returns `None` for such an entry.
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
            let record = partition(versions.clone(), |record| {
                let answer = is_too_new(address(record));
                is_readable &= answer.is_some();
                answer == Some(true)
            });
            found = Some(address(record.min(versions.end - 1)));
            if record < versions.end {
                break;
            }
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
        // In a current run, keys without entries are dead.
        let are_dead =
            run.damaged_among(unreadable.clone(), keys).is_empty() && self.is_current(Source::Run(run));
        (are_dead || unreadable.is_empty()).then_some(0..0)
    }

    /// All versions of a key.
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
            if !is_long(key) || self.are_current(&sources.runs) {
                return found;
            }
        }
    }
}
