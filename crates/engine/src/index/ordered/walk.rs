//! Walks over all versions in a range of the ordered index, and passes them to a [`Visitor`]. It records the
//! gaps of dead keys that it finds, and jumps over known gaps.
//!
//! Invariant: if the list of runs changes, the walk resumes after the last key that the visitor finished.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use super::cursor::{Cursor, Recheck, Row, Stale};
use super::merge::Direction;
use super::ordered_index::{OrderedIndex, SCATTERED};
use super::run::{Bounds, KeyDecoder, Keys};
use crate::env::BURST;
use crate::format::UNIT;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};

/// This many dead keys in a row are recorded as a gap.
const GAP_KEYS_MIN: usize = 4;
/// A row from several runs costs about as much as merging it. Scans report this overhead for this many rows
/// at a time.
const COUNTED_ROWS: usize = 32;
/// The log is prefetched this many versions ahead: about the time of a cache miss.
const AHEAD: usize = 16;

/// A version, as a walk passes it to its visitor.
pub(crate) struct Step<'w> {
    pub(crate) row: Row,
    /// Otherwise it is an older version of the previous key.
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

    /// The last key that the visitor found to be live or dead.
    fn key(&mut self) -> Option<&[u8]>;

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
    /// A newer version has already decided this key.
    Older,
    /// The key is dead for the view of the scan, and for all later views.
    Dead,
    /// There is no entry at this address.
    Missing,
    /// End the walk.
    Stop,
}

/// The dead keys in a row that a walk has just passed.
#[derive(Debug, Default)]
struct Stretch {
    /// The number of dead keys since the last live one.
    dead: usize,
    edge: Edge,
}

/// Where a stretch began.
#[derive(Debug, Default)]
enum Edge {
    /// At the start of the walk.
    Bound,
    /// At this key.
    Key(Vec<u8>),
    /// Somewhere after the last live key.
    #[default]
    Unknown,
}

impl Stretch {
    /// Resets the stretch after a live key.
    #[inline]
    fn end(&mut self) {
        self.dead = 0;
        if !matches!(self.edge, Edge::Unknown) {
            self.edge = Edge::Unknown;
        }
    }

    /// Counts one more dead key. Returns whether it is time to check for a known gap.
    fn grows(&mut self) -> bool {
        self.dead += 1;
        self.dead > 1 && self.dead.is_power_of_two()
    }
}

/// Why a walk over one list of runs ends early.
enum Stop {
    /// The list has changed.
    Stale,
    /// No key is live up to this bound.
    Gap(Bound<Vec<u8>>),
}

impl From<Stale> for Stop {
    fn from(_: Stale) -> Self {
        Self::Stale
    }
}

/// The boundary at which a scan starts: at this key, or backwards just before it. `None` is the end of all
/// keys.
fn edge((lower, upper): Bounds<'_>, direction: Direction) -> Option<Vec<u8>> {
    match (direction, lower, upper) {
        (Direction::Forward, Bound::Unbounded, _) => Some(Vec::new()),
        (Direction::Forward, Bound::Included(key), _) | (Direction::Backward, _, Bound::Excluded(key)) => {
            Some(key.to_vec())
        }
        (Direction::Forward, Bound::Excluded(key), _) | (Direction::Backward, _, Bound::Included(key)) => {
            Some(successor(key))
        }
        (Direction::Backward, _, Bound::Unbounded) => None,
    }
}

/// The immediate successor of a key.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}

/// The rest of a range, if the scan resumes at `from`.
fn resumed<'b>(bounds: Bounds<'b>, from: Option<&'b Bound<Vec<u8>>>, direction: Direction) -> Bounds<'b> {
    match (from.map(|from| from.as_ref().map(Vec::as_slice)), direction) {
        (None, _) => bounds,
        (Some(from), Direction::Forward) => (from, bounds.1),
        (Some(from), Direction::Backward) => (bounds.0, from),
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
        let from = self.after_first_gap(view, bounds, direction);
        self.cursor(Some(view), resumed(bounds, from.as_ref(), direction), direction, keys)
    }

    fn after_first_gap(
        &self,
        view: &View,
        bounds: Bounds<'_>,
        direction: Direction,
    ) -> Option<Bound<Vec<u8>>> {
        match if direction == Direction::Forward { bounds.0 } else { bounds.1 } {
            Bound::Included(key) | Bound::Excluded(key) => self.after_gap(key, view, direction),
            Bound::Unbounded if direction == Direction::Forward => self.after_gap(b"", view, direction),
            Bound::Unbounded => None,
        }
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
        // The bound at which the walk resumes, after a gap or a change of the list.
        let mut from = view.and_then(|view| self.after_first_gap(view, bounds, direction));
        loop {
            let left = resumed(bounds, from.as_ref(), direction);
            from = match self.walk_list(view, left, direction, keys, visitor) {
                Ok(()) => return,
                Err(Stop::Gap(to)) => Some(to),
                Err(Stop::Stale) => visitor.reached().map(|key| Bound::Excluded(key.to_vec())).or(from),
            };
        }
    }

    fn walk_list<V: Visitor>(
        &self,
        view: Option<&View>,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &dyn Keys,
        visitor: &mut V,
    ) -> Result<(), Stop> {
        let mut cursor = self.cursor(view, bounds, direction, keys);
        if V::READS_ENTRIES {
            cursor.ahead(AHEAD).for_each(|address| visitor.fetch(address));
        }
        let mut burst = [Address::at(0, UNIT); BURST];
        let mut buffered = 0;
        let mut decoders = Vec::new();
        let mut is_new_key = true;
        let mut is_hidden = false;
        let has_no_edge = direction == Direction::Backward && bounds.1 == Bound::Unbounded;
        let mut stretch = Stretch { dead: 0, edge: if has_no_edge { Edge::Unknown } else { Edge::Bound } };
        let mut scattered = 0_usize;
        while let Some(mut row) = cursor.next(&self.runs, keys)? {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            if cursor.is_merging() {
                scattered += 1;
                if scattered.is_multiple_of(COUNTED_ROWS) {
                    self.add_scan_overhead(COUNTED_ROWS);
                }
                if scattered == SCATTERED {
                    self.is_merge_requested.store(true, Ordering::Relaxed);
                }
            }
            if V::READS_ENTRIES
                && let Some(address) = cursor.at_distance(AHEAD - 1)
            {
                burst[buffered] = address;
                buffered = (buffered + 1) % BURST;
                if buffered == 0 {
                    burst.iter().for_each(|address| visitor.fetch(*address));
                }
            }
            is_new_key |= !row.is_same_key;
            is_hidden &= row.is_same_key;
            while !is_hidden {
                let seen =
                    visitor.version(Step { row, is_new_key, cursor: &cursor, decoders: &mut decoders });
                is_new_key &= seen == Visited::Missing;
                match seen {
                    Visited::Older => break,
                    Visited::Continue | Visited::Stop => {
                        if stretch.dead >= GAP_KEYS_MIN {
                            self.record_gap(
                                &stretch,
                                visitor.key(),
                                &cursor,
                                view,
                                (bounds, direction, keys),
                            );
                        }
                        stretch.end();
                        if seen == Visited::Stop {
                            return Ok(());
                        }
                        break;
                    }
                    Visited::Dead => {
                        if let Some(view) = view
                            && stretch.grows()
                            && let Some(key) = visitor.key()
                        {
                            if matches!(stretch.edge, Edge::Unknown) {
                                stretch.edge = Edge::Key(key.to_vec());
                            }
                            if let Some(to) = self.after_gap(key, view, direction) {
                                return Err(Stop::Gap(to));
                            }
                        }
                        break;
                    }
                    Visited::Missing => match cursor.recheck(&self.runs, &mut row) {
                        Recheck::Moved => {}
                        // The record may belong to another key, so it hides nothing.
                        Recheck::Dead if row.is_uncertain => break,
                        // No view needs this version, or the older versions that it hides.
                        Recheck::Dead => {
                            is_hidden = true;
                            stretch.dead += 1;
                        }
                        Recheck::Stale => return Err(Stop::Stale),
                    },
                }
            }
        }
        if stretch.dead >= GAP_KEYS_MIN {
            let end = edge(bounds, direction.reversed());
            let until = end.as_deref().or_else(|| visitor.key());
            self.record_gap(&stretch, until, &cursor, view, (bounds, direction, keys));
        }
        Ok(())
    }

    /// The bound at which to resume, if `key` lies in a gap that is valid for `view`.
    fn after_gap(&self, key: &[u8], view: &View, direction: Direction) -> Option<Bound<Vec<u8>>> {
        let (start, end) = self.gaps.around(key, view)?;
        Some(match direction {
            Direction::Forward => Bound::Included(end),
            Direction::Backward => Bound::Excluded(start),
        })
    }

    /// Records a gap from the start of `stretch` to the key `until`.
    fn record_gap(
        &self,
        stretch: &Stretch,
        until: Option<&[u8]>,
        cursor: &Cursor,
        view: Option<&View>,
        (bounds, direction, keys): (Bounds<'_>, Direction, &dyn Keys),
    ) {
        let from = match &stretch.edge {
            Edge::Bound => edge(bounds, direction),
            Edge::Key(key) => Some(key.clone()),
            Edge::Unknown => None,
        };
        let (Some(from), Some(until), Some(view)) = (from, until, view) else { return };
        let (start, end) = match direction {
            Direction::Forward => (from, until.to_vec()),
            Direction::Backward => (successor(until), from),
        };
        let is_sound = || cursor.is_all_between(&self.runs, view, keys, (&start, &end));
        self.gaps.record_gap((&start, &end), stretch.dead, *view, is_sound);
    }
}
