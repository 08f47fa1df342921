//! Walks over all versions in a range of the ordered index, and passes them to a [`Visitor`]. Scans use this
//! walk, unless their fast path serves them.
//!
//! 1. The walk opens a *cursor*. The cursor yields one *row* for each version, in key order, and the versions
//!    of a key newest first.
//! 2. The walk passes each row to the visitor. The answer, a [`Visited`], says which rows the cursor can
//!    skip.
//! 3. The walk also reports each answer to a `SpanFinder`. The finder records new empty spans, and notices
//!    when the walk has entered a known one.
//! 4. The walk opens a new cursor in two cases: to jump to the end of a known empty span, or because its
//!    cursor is stale. A cursor becomes stale if a merge has replaced its runs and compaction has then moved
//!    an entry.
//!
//! Invariant: if the list of runs changes, the walk resumes after the last key that the visitor finished.

mod span_finder;

use std::ops::Bound;
use std::sync::atomic::Ordering;

use self::span_finder::{SpanFinder, start_position};
use super::cursor::{Cursor, Recheck, Row, Stale};
use super::empty_spans::Sought;
use super::merge::Direction;
use super::ordered_index::{MERGE_REQUEST_ROWS, OrderedIndex};
use super::run::{Bounds, KeyDecoder, Keys};
use crate::env::BURST;
use crate::format::UNIT;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};

/// Reading a row from several runs costs about as much as merging that row. A scan reports this overhead once
/// for this many rows, so that the background merger can decide whether a merge pays.
const OVERHEAD_REPORT_ROWS: usize = 32;
/// The log is prefetched this many versions ahead: about the time of a cache miss.
const PREFETCH_DISTANCE: usize = 16;

/// A version, as a walk passes it to its visitor.
pub(crate) struct Step<'w> {
    pub(crate) row: Row,
    /// Whether this is the first version of its key. If not, it is an older version of the previous key.
    pub(crate) is_new_key: bool,
    cursor: &'w Cursor,
    /// The last decoded key of each source of the cursor, because the keys of a run are front-coded.
    decoders: &'w mut Vec<KeyDecoder>,
}

impl<'w> Step<'w> {
    /// The key and the kind of the version, without a read of the log. Returns `None` for a long key, of
    /// which a run stores only the beginning.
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

    /// Which keys the visitor must not miss. This decides which empty spans the walk may jump over.
    fn sought(&self) -> Sought {
        Sought::Rows
    }

    /// Whether a version is certainly too new for the view. After [`Visited::TooNew`], the walk uses this in
    /// a binary search among the older versions of the key.
    fn is_too_new(&self, _address: Address) -> bool {
        false
    }

    /// May prefetch a version that will be visited soon.
    fn fetch(&mut self, _address: Address) {}

    /// Called when the cursor is stale. Returns the last key that the visitor has finished, if any. The walk
    /// resumes after that key, so the visitor must forget any versions of the next key: they come again.
    fn last_finished_key(&mut self) -> Option<&[u8]>;
}

/// The answer of a visitor for one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visited {
    /// Continue with the next version. The key counts as live, so no empty span will cover it.
    Continue,
    /// The view does not include this version. The walk may skip further versions that are too new.
    TooNew,
    /// The visitor already has the version of this key that its view sees. The walk skips the older ones.
    Older,
    /// The view sees this key as deleted or expired. The walk skips the older versions, and the key may
    /// become part of an empty span.
    Dead,
    /// There is no entry at this address. If compaction has moved the entry, the visitor gets the version
    /// again with its new address.
    Missing,
    /// End the walk.
    Stop,
}

/// Why a walk needs a new cursor before the end of its range.
enum Interruption {
    /// The list of runs has changed, and the cursor has an outdated address.
    Stale,
    /// The walk has entered a known empty span, which ends at this position.
    EmptySpan(Vec<u8>),
}

impl From<Stale> for Interruption {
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
fn remaining_bounds<'b>(
    bounds: Bounds<'b>,
    from: Option<&'b Bound<Vec<u8>>>,
    direction: Direction,
) -> Bounds<'b> {
    let (lower, upper) = bounds;
    let Some(from) = from else { return bounds };
    let from = from.as_ref().map(Vec::as_slice);
    match direction {
        Direction::Forward => (from, upper),
        Direction::Backward => (lower, from),
    }
}

impl OrderedIndex {
    /// A cursor for the fast path of scans, which reads it with [`OrderedIndex::fill`]. The cursor skips a
    /// known empty span at the start of the range.
    pub(crate) fn live_cursor(
        &self,
        view: &View,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &dyn Keys,
    ) -> Cursor {
        let span_end = self.end_of_leading_span(view, bounds, direction, Sought::Rows);
        let from = span_end.map(|end| bound_at(end, direction));
        self.cursor(Some(view), remaining_bounds(bounds, from.as_ref(), direction), direction, keys)
    }

    /// The far end of a known empty span at the start of a range.
    #[inline]
    fn end_of_leading_span(
        &self,
        view: &View,
        bounds: Bounds<'_>,
        direction: Direction,
        sought: Sought,
    ) -> Option<Vec<u8>> {
        if !self.empty_spans.may_serve(view) {
            return None;
        }
        self.empty_spans.skip(&start_position(bounds, direction)?, direction, view, sought)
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
        // Whether a key is dead depends on the view, so a walk without a view uses no empty spans.
        let mut finder = view.map(|view| SpanFinder::new(self, keys, *view, bounds, direction, sought));
        let mut span_end = view.and_then(|view| self.end_of_leading_span(view, bounds, direction, sought));
        // The bound at which the walk resumes, after an empty span or a change of the list.
        let mut from = None;
        loop {
            if let Some(end) = span_end.take()
                && let Some(finder) = &mut finder
            {
                finder.resume_at(&end);
                from = Some(bound_at(end, direction));
            }
            let cursor =
                self.cursor(view, remaining_bounds(bounds, from.as_ref(), direction), direction, keys);
            match self.walk_cursor(cursor, keys, &mut finder, visitor) {
                Ok(()) => return,
                Err(Interruption::EmptySpan(end)) => span_end = Some(end),
                Err(Interruption::Stale) => {
                    if let Some(key) = visitor.last_finished_key() {
                        from = Some(Bound::Excluded(key.to_vec()));
                    }
                    if let Some(finder) = &mut finder {
                        finder.reset();
                    }
                }
            }
        }
    }

    /// Counts the work of a scan that has just read its `rows`-th row from several runs. A long scan also
    /// requests a merge.
    #[cfg_attr(optimized, inline(always))]
    fn count_merged_row(&self, rows: usize) {
        if rows.is_multiple_of(OVERHEAD_REPORT_ROWS) {
            self.add_scan_overhead(OVERHEAD_REPORT_ROWS);
        }
        if rows == MERGE_REQUEST_ROWS {
            self.is_merge_requested.store(true, Ordering::Relaxed);
        }
    }

    /// Passes the versions of one cursor to `visitor`, until the range ends or the walk needs a new cursor.
    fn walk_cursor<V: Visitor>(
        &self,
        mut cursor: Cursor,
        keys: &dyn Keys,
        finder: &mut Option<SpanFinder<'_>>,
        visitor: &mut V,
    ) -> Result<(), Interruption> {
        if V::READS_ENTRIES {
            for address in cursor.ahead(PREFETCH_DISTANCE) {
                visitor.fetch(address);
            }
        }
        // The walk collects upcoming addresses here, and prefetches them together when the array is full.
        let mut burst = [Address::at(0, UNIT); BURST];
        let mut burst_len = 0;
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
                && let Some(address) = cursor.at_distance(PREFETCH_DISTANCE - 1)
            {
                burst[burst_len] = address;
                burst_len = (burst_len + 1) % BURST;
                if burst_len == 0 {
                    for address in &burst {
                        visitor.fetch(*address);
                    }
                }
            }
            // A missing row does not begin its key, so the flag stays set until the visitor finds an entry.
            is_new_key |= !row.is_same_key;
            let visited = self.visit_row(&mut row, is_new_key, &cursor, &mut decoders, visitor)?;
            if visited != Visited::Missing {
                is_new_key = false;
            }
            let mut span_end = None;
            match visited {
                Visited::Continue | Visited::Stop => {
                    if let Some(finder) = finder {
                        finder.pass_live(row, &cursor);
                    }
                    if visited == Visited::Stop {
                        return Ok(());
                    }
                }
                Visited::Older => cursor.skip_older(),
                Visited::TooNew => {
                    cursor.skip_newer(|address| visitor.is_too_new(address));
                    if let Some(finder) = finder {
                        span_end = finder.pass_too_new(row, &cursor);
                    }
                }
                // The key of the row is unreadable. It may be another key, so the row hides nothing.
                Visited::Missing if row.is_uncertain => {}
                // The row has a long key, which was lost with its entry, so it cannot extend an empty span.
                // The cursor skips the older versions, and the next long keys whose entries are gone too.
                Visited::Missing if cursor.record(&row, &mut decoders).is_none() => {
                    cursor.skip_older();
                    cursor.skip_gone(&row, &self.runs, keys)?;
                }
                // No view needs a missing version, or the older versions that it hides. So its key is dead.
                Visited::Missing | Visited::Dead => {
                    cursor.skip_older();
                    if let Some(finder) = finder {
                        span_end = finder.pass_dead(row, &cursor);
                    }
                }
            }
            if let Some(end) = span_end {
                return Err(Interruption::EmptySpan(end));
            }
        }
        if let Some(finder) = finder {
            finder.finish(&cursor);
        }
        Ok(())
    }

    /// Passes one row to `visitor`, and returns the answer. If compaction has moved the entry, this updates
    /// the address in `row` and asks again. So [`Visited::Missing`] means that the entry was garbage.
    #[cfg_attr(optimized, inline(always))]
    fn visit_row(
        &self,
        row: &mut Row,
        is_new_key: bool,
        cursor: &Cursor,
        decoders: &mut Vec<KeyDecoder>,
        visitor: &mut impl Visitor,
    ) -> Result<Visited, Stale> {
        loop {
            let visited = visitor.version(Step { row: *row, is_new_key, cursor, decoders: &mut *decoders });
            if visited != Visited::Missing {
                return Ok(visited);
            }
            match cursor.recheck(&self.runs, row) {
                Recheck::Moved => {}
                Recheck::Dead => return Ok(Visited::Missing),
                Recheck::Stale => return Err(Stale),
            }
        }
    }
}
