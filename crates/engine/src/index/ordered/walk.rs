//! Walks over all versions in a range of the ordered index, and passes them to a [`Visitor`]. It records the
//! gaps of dead keys that it finds, and jumps over known gaps.
//!
//! Invariant: if the list of runs changes, the walk resumes after the last key that the visitor finished.

mod gap_finder;

use std::ops::Bound;
use std::sync::atomic::Ordering;

use self::gap_finder::{GapFinder, start_position};
use super::cursor::{Cursor, Recheck, Row, Stale};
use super::gaps::Sought;
use super::merge::Direction;
use super::ordered_index::{MERGE_REQUEST_ROWS, OrderedIndex};
use super::run::{Bounds, KeyDecoder, Keys};
use crate::env::BURST;
use crate::format::UNIT;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};

/// A row from several runs costs about as much as merging it. Scans report this overhead for this many rows
/// at a time.
const COUNTED_ROWS: usize = 32;
/// The log is prefetched this many versions ahead: about the time of a cache miss.
const AHEAD: usize = 16;

/// A version, as a walk passes it to its visitor.
pub(crate) struct Step<'w> {
    pub(crate) row: Row,
    /// Whether this is the first version of its key. If not, it is an older version of the previous key.
    pub(crate) is_new_key: bool,
    cursor: &'w Cursor,
    decoders: &'w mut Vec<KeyDecoder>,
}

impl<'w> Step<'w> {
    /// The key and the kind of the version, unless the key is long.
    #[inline]
    pub(crate) fn record(self) -> Option<(&'w [u8], VersionKind)> {
        self.cursor.record(&self.row, self.decoders)
    }
}

/// The consumer of a walk.
pub(crate) trait Visitor {
    /// Whether the walk calls [`Self::fetch`].
    const READS_ENTRIES: bool = true;

    /// Visits the newest version of the next key, or an older version of the same key.
    fn version(&mut self, step: Step<'_>) -> Visited;

    /// The keys that the walk must not jump over.
    fn sought(&self) -> Sought {
        Sought::Rows
    }

    /// Whether a version is certainly too new. The walk asks after [`Visited::TooNew`], to search the older versions.
    fn is_too_new(&self, _address: Address) -> bool {
        false
    }

    /// May prefetch a version that will be visited soon.
    fn fetch(&mut self, _address: Address) {}

    /// Called when the list of runs has changed. Returns the last finished key, if any. The scan resumes
    /// after it, and repeats any versions of the next key that it has already shown.
    fn reached(&mut self) -> Option<&[u8]>;
}

/// The answer of a visitor for one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visited {
    /// Continue with the next version.
    Continue,
    /// The view does not include this version.
    TooNew,
    /// A newer version has already decided this key.
    Older,
    /// The key is dead for the view of the scan, and for all later views.
    Dead,
    /// There is no entry at this address.
    Missing,
    /// End the walk.
    Stop,
}

/// Why a walk over one list of runs ends early.
enum Stop {
    /// The list has changed.
    Stale,
    /// No key is live up to this position.
    Gap(Vec<u8>),
}

impl From<Stale> for Stop {
    fn from(_: Stale) -> Self {
        Self::Stale
    }
}

/// The bound of a scan that starts at a position.
fn bound_at(position: Vec<u8>, direction: Direction) -> Bound<Vec<u8>> {
    match direction {
        Direction::Forward => Bound::Included(position),
        Direction::Backward => Bound::Excluded(position),
    }
}

/// The rest of a range, if the scan resumes at `from`.
fn resumed<'b>(bounds: Bounds<'b>, from: Option<&'b Bound<Vec<u8>>>, direction: Direction) -> Bounds<'b> {
    let (lower, upper) = bounds;
    let Some(from) = from else { return bounds };
    let from = from.as_ref().map(Vec::as_slice);
    match direction {
        Direction::Forward => (from, upper),
        Direction::Backward => (lower, from),
    }
}

impl OrderedIndex {
    /// A cursor for [`OrderedIndex::fill`]. It skips a known gap at the start of the range.
    pub(crate) fn live_cursor(
        &self,
        view: &View,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &dyn Keys,
    ) -> Cursor {
        let from =
            self.after_first_gap(view, bounds, direction, Sought::Rows).map(|end| bound_at(end, direction));
        self.cursor(Some(view), resumed(bounds, from.as_ref(), direction), direction, keys)
    }

    /// The far end of a known gap at the start of a range.
    #[inline]
    fn after_first_gap(
        &self,
        view: &View,
        bounds: Bounds<'_>,
        direction: Direction,
        sought: Sought,
    ) -> Option<Vec<u8>> {
        if !self.gaps.may_serve(view) {
            return None;
        }
        self.gaps.skip(&start_position(bounds, direction)?, direction, view, sought)
    }

    /// Passes the versions between the bounds to `visitor`. The versions of a key are adjacent, newest first.
    /// If compaction moves an entry before the visitor reads it, the visitor gets the new address. With a
    /// `view`, the walk skips the runs that the view does not need.
    pub(crate) fn walk(
        &self,
        view: Option<&View>,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &dyn Keys,
        visitor: &mut impl Visitor,
    ) {
        let sought = visitor.sought();
        let mut finder = view.map(|view| GapFinder::new(self, keys, *view, bounds, direction, sought));
        let mut gap_end = view.and_then(|view| self.after_first_gap(view, bounds, direction, sought));
        // The bound at which the walk resumes, after a gap or a change of the list.
        let mut from = None;
        loop {
            if let Some(end) = gap_end.take()
                && let Some(finder) = &mut finder
            {
                finder.resume_at(&end);
                from = Some(bound_at(end, direction));
            }
            let cursor = self.cursor(view, resumed(bounds, from.as_ref(), direction), direction, keys);
            match self.walk_list(cursor, keys, &mut finder, visitor) {
                Ok(()) => return,
                Err(Stop::Gap(end)) => gap_end = Some(end),
                Err(Stop::Stale) => {
                    if let Some(key) = visitor.reached() {
                        from = Some(Bound::Excluded(key.to_vec()));
                    }
                    if let Some(finder) = &mut finder {
                        finder.reset();
                    }
                }
            }
        }
    }

    /// Counts the work of a scan that has just read its `rows`-th row from several runs.
    #[cfg_attr(optimized, inline(always))]
    fn count_merged_row(&self, rows: usize) {
        if rows.is_multiple_of(COUNTED_ROWS) {
            self.add_scan_overhead(COUNTED_ROWS);
        }
        if rows == MERGE_REQUEST_ROWS {
            self.is_merge_requested.store(true, Ordering::Relaxed);
        }
    }

    /// Passes the versions of one cursor to `visitor`, until the range ends or the walk needs a new cursor.
    fn walk_list<V: Visitor>(
        &self,
        mut cursor: Cursor,
        keys: &dyn Keys,
        finder: &mut Option<GapFinder<'_>>,
        visitor: &mut V,
    ) -> Result<(), Stop> {
        if V::READS_ENTRIES {
            for address in cursor.ahead(AHEAD) {
                visitor.fetch(address);
            }
        }
        let mut burst = [Address::at(0, UNIT); BURST];
        let mut buffered = 0;
        let mut decoders = Vec::new();
        let mut is_new_key = true;
        let mut merged_rows = 0_usize;
        while let Some(mut row) = cursor.next(&self.runs, keys)? {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            if cursor.is_merging() {
                merged_rows += 1;
                self.count_merged_row(merged_rows);
            }
            if V::READS_ENTRIES
                && let Some(address) = cursor.at_distance(AHEAD - 1)
            {
                burst[buffered] = address;
                buffered = (buffered + 1) % BURST;
                if buffered == 0 {
                    for address in &burst {
                        visitor.fetch(*address);
                    }
                }
            }
            is_new_key |= !row.is_same_key;
            let seen = loop {
                let seen =
                    visitor.version(Step { row, is_new_key, cursor: &cursor, decoders: &mut decoders });
                if seen != Visited::Missing {
                    is_new_key = false;
                    break seen;
                }
                match cursor.recheck(&self.runs, &mut row) {
                    Recheck::Moved => {}
                    Recheck::Dead => break seen,
                    Recheck::Stale => return Err(Stop::Stale),
                }
            };
            let mut gap_end = None;
            match seen {
                Visited::Continue | Visited::Stop => {
                    if let Some(finder) = finder {
                        finder.pass_live(row, &cursor);
                    }
                    if seen == Visited::Stop {
                        return Ok(());
                    }
                }
                Visited::Older => cursor.skip_older(),
                Visited::TooNew => {
                    cursor.skip_newer(|address| visitor.is_too_new(address));
                    gap_end = finder.as_mut().and_then(|finder| finder.pass_too_new(row, &cursor));
                }
                // The record may belong to another key, so it hides nothing.
                Visited::Missing if row.is_uncertain => {}
                // No view needs a missing version, or the older versions that it hides. A long key is lost with its entry.
                Visited::Missing if cursor.record(&row, &mut decoders).is_none() => {
                    cursor.skip_older();
                    cursor.skip_gone(&row, &self.runs, keys)?;
                }
                Visited::Missing | Visited::Dead => {
                    cursor.skip_older();
                    gap_end = finder.as_mut().and_then(|finder| finder.pass_dead(row, &cursor));
                }
            }
            if let Some(end) = gap_end {
                return Err(Stop::Gap(end));
            }
        }
        if let Some(finder) = finder {
            finder.finish(&cursor);
        }
        Ok(())
    }
}
