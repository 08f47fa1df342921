//! Finds the versions of one key, for reads of older views.
//!
//! Invariant: the versions come newest first. They include damaged long keys that may be this key.

use std::ops::Bound;

use super::list::RunList;
use super::run::{Keys, is_long, partition};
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
        let in_runs = sources.numbered_runs().map(|(source, run)| match run.search(key, keys) {
            // In a current run, keys without entries are dead.
            Err(unreadable)
                if run.damaged_among(unreadable.clone(), keys).is_empty()
                    && self.is_current(sources.get(source)) =>
            {
                (source, Ok(0..0))
            }
            versions => (source, versions),
        });
        let mut is_readable = true;
        let mut found = None;
        for (source, versions) in [(0, Ok(buffered))].into_iter().chain(in_runs) {
            let versions = match versions {
                Ok(none) | Err(none) if none.is_empty() => continue,
                versions => versions.ok()?,
            };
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
        found.filter(|_| is_readable)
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
