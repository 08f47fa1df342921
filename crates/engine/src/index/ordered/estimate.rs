//! Estimates the size of a range, divides a range into parts, and samples records. The first two use the
//! positions of the bounds in the runs, and read no records between them.
//!
//! Invariant: all answers describe the current runs. Older versions, tombstones and records that a merge has
//! yet to drop count as live rows.

use super::list::RunList;
use super::merge::Slice;
use super::run::{Bounds, KeyDecoder, Keys, Sources, is_long};
use crate::format::address::Address;

impl RunList {
    /// Calls `show` with the addresses of `length` adjacent records out of every `step` in the current runs.
    pub(crate) fn sample(&self, step: usize, length: usize, show: &mut dyn FnMut(&[Address])) {
        let mut addresses = Vec::with_capacity(length);
        for run in self.all().iter().filter(|run| !run.is_history()) {
            for end in (step.midpoint(length)..=run.len()).step_by(step) {
                addresses.clear();
                addresses.extend((end - length..end).map(|record| run.pointer(record).address()));
                show(&addresses);
            }
        }
    }

    /// The number of records between the bounds. Each version counts. Costs a seek in every run.
    pub(crate) fn count_between(&self, bounds: Bounds<'_>, keys: &dyn Keys) -> usize {
        let (_, slices) = self.slices(bounds, keys);
        slices.iter().map(|slice| slice.records.len()).sum()
    }

    /// At most `parts - 1` distinct ascending keys that divide the range into about equal parts. They come
    /// from the source that has the most records in the range.
    pub(crate) fn dividers(&self, bounds: Bounds<'_>, parts: usize, keys: &dyn Keys) -> Vec<Vec<u8>> {
        let (sources, slices) = self.slices(bounds, keys);
        let Slice { source, records } =
            slices.into_iter().max_by_key(|it| it.records.len()).unwrap_or_default();
        let parts = parts.min(records.len());
        let mut decoder = KeyDecoder::default();
        // Unreadable keys are skipped.
        let divider = |part| {
            let record = records.start + records.len() / parts * part + records.len() % parts * part / parts;
            sources.get(source).decode(record, &mut decoder);
            if is_long(decoder.key()) {
                sources.get(source).long_key(record, keys).ok()
            } else {
                Some(decoder.key().to_vec())
            }
        };
        let mut dividers = Vec::from_iter((1..parts).filter_map(divider));
        dividers.dedup();
        dividers
    }

    /// The records between the bounds, in the buffer and in each current run.
    fn slices(&self, bounds: Bounds<'_>, keys: &dyn Keys) -> (Sources, Vec<Slice>) {
        let (sources, buffered) = self.sources(bounds);
        let mut slices = vec![Slice { source: 0, records: buffered }];
        let current = sources.numbered_runs().filter(|(_, run)| !run.is_history());
        slices.extend(current.map(|(source, run)| Slice { source, records: run.range(bounds, keys) }));
        (sources, slices)
    }
}
