//! Walks over all versions in a range of the ordered index, and passes them to a [`Visitor`]. It records the
//! gaps of dead keys that it finds, and jumps over known gaps.
//!
//! Invariant: if the list of runs changes, the walk resumes after the last key that the visitor finished.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use super::cursor::{Cursor, Recheck, Stale};
use super::merge::Direction;
use super::ordered_index::{Bounds, OrderedIndex, SCATTERED, SEEK_RECORDS};
use super::run::{Keys, RecordKind};
use crate::env::BURST;
use crate::format::UNIT;
use crate::format::address::Address;
use crate::index::version::View;

/// This many dead keys in a row are recorded as a gap.
const GAP_KEYS_MIN: usize = 4;
/// A row from several runs costs about as much as merging it. Scans report this overhead for this many rows
/// at a time.
const COUNTED_ROWS: usize = 32;
/// The log is prefetched this many versions ahead: about the time of a cache miss.
const AHEAD: usize = 16;

/// The consumer of a walk.
pub(crate) trait Visitor {
    /// Visits the newest version of the next key, or an older version of the same key. `record_kind` gives its kind
    /// in case the entry is unreadable.
    fn version(&mut self, address: Address, record_kind: RecordKind, is_new_key: bool) -> Visited;

    /// The last key that the visitor found to be live or dead.
    fn key(&mut self) -> Option<&[u8]>;

    /// May prefetch a version that will be visited soon.
    fn fetch(&mut self, address: Address);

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

impl OrderedIndex {
    /// Passes the versions between the bounds to `visitor`. The versions of a key are adjacent, newest first.
    /// If compaction moves an entry before the visitor reads it, the visitor gets the new address. With a
    /// `view`, the walk skips the runs that the view does not need.
    pub(crate) fn walk(
        &self,
        view: Option<&View>,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &impl Keys,
        visitor: &mut impl Visitor,
    ) {
        // The bound at which the walk resumes, after a gap or a change of the list.
        let mut from: Option<Bound<Vec<u8>>> = None;
        loop {
            let from_here = from.as_ref().map(|from| from.as_ref().map(Vec::as_slice));
            let left = match (from_here, direction) {
                (None, _) => bounds,
                (Some(from), Direction::Forward) => (from, bounds.1),
                (Some(from), Direction::Backward) => (bounds.0, from),
            };
            from = match self.walk_list(view, left, direction, keys, visitor) {
                Ok(()) => return,
                Err(Stop::Gap(to)) => Some(to),
                Err(Stop::Stale) => visitor.reached().map(|key| Bound::Excluded(key.to_vec())).or(from),
            };
        }
    }

    fn walk_list(
        &self,
        view: Option<&View>,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &impl Keys,
        visitor: &mut impl Visitor,
    ) -> Result<(), Stop> {
        let mut cursor = self.runs.cursor_at(view, keys, bounds, direction);
        cursor.ahead(AHEAD).for_each(|address| visitor.fetch(address));
        let (mut burst, mut buffered) = ([Address::at(0, UNIT); BURST], 0);
        let mut is_new_key = true;
        let mut is_hidden = false;
        let has_no_edge = direction == Direction::Backward && bounds.1 == Bound::Unbounded;
        let mut stretch = Stretch { dead: 0, edge: if has_no_edge { Edge::Unknown } else { Edge::Bound } };
        let (merged_runs, mut scattered) = (cursor.merged_runs(), 0_usize);
        if merged_runs > 0 {
            self.add_scan_overhead(SEEK_RECORDS * merged_runs);
        }
        while let Some(mut row) = cursor.next(&self.runs, keys)? {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            if merged_runs > 0 {
                scattered += 1;
                if scattered.is_multiple_of(COUNTED_ROWS) {
                    self.add_scan_overhead(COUNTED_ROWS);
                }
                if scattered == SCATTERED {
                    self.is_merge_requested.store(true, Ordering::Relaxed);
                }
            }
            if let Some(address) = cursor.at_distance(AHEAD - 1) {
                burst[buffered] = address;
                buffered = (buffered + 1) % BURST;
                if buffered == 0 {
                    burst.iter().for_each(|address| visitor.fetch(*address));
                }
            }
            is_new_key |= !row.same_key_as_before;
            is_hidden &= row.same_key_as_before;
            while !is_hidden {
                let seen = visitor.version(row.address, row.record_kind, is_new_key);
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
    fn record_gap<K: Keys>(
        &self,
        stretch: &Stretch,
        until: Option<&[u8]>,
        cursor: &Cursor,
        view: Option<&View>,
        (bounds, direction, keys): (Bounds<'_>, Direction, &K),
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
