//! Follows a walk: records the gaps that it passes, and notices when it has entered a known gap.
//!
//! Invariant: a shared gap covers only keys that one cursor has passed, so that this cursor can confirm it.

use std::borrow::Cow;
use std::ops::{Bound, Range};

use crate::index::ordered::cursor::{Cursor, Row};
use crate::index::ordered::gaps::{PIECE_KEYS, Sought, successor};
use crate::index::ordered::merge::Direction;
use crate::index::ordered::ordered_index::OrderedIndex;
use crate::index::ordered::run::{Bounds, Keys};
use crate::index::version::View;

/// This many dead keys in a row are recorded as a shared gap.
const SHARED_KEYS_MIN: usize = 4;
/// This many absent keys in a row are recorded as a private gap.
const PRIVATE_KEYS_MIN: usize = 32;
/// A jump over a gap costs about as much as passing this many keys.
const JUMP_KEYS: usize = 8;

/// The position at which a scan starts. `None` is the end of all keys.
pub(super) fn start_position((lower, upper): Bounds<'_>, direction: Direction) -> Option<Cow<'_, [u8]>> {
    match (direction, lower, upper) {
        (Direction::Forward, Bound::Unbounded, _) => Some(Cow::default()),
        (Direction::Forward, Bound::Included(key), _) | (Direction::Backward, _, Bound::Excluded(key)) => {
            Some(key.into())
        }
        (Direction::Forward, Bound::Excluded(key), _) | (Direction::Backward, _, Bound::Included(key)) => {
            Some(successor(key).into())
        }
        (Direction::Backward, _, Bound::Unbounded) => None,
    }
}

/// An end of a stretch, in the direction of the walk. Most stretches are short, and never need its key.
#[derive(Clone, Debug, Default)]
enum Edge {
    /// The bound at which the walk begins.
    Start,
    /// The bound at which the walk ends.
    End,
    /// Just before the key of a row of the current cursor.
    Before(Row),
    /// Just after the key of a row of the current cursor.
    After(Row),
    Position(Vec<u8>),
    #[default]
    Unknown,
}

/// Adjacent keys that the walk has just passed.
#[derive(Debug, Default)]
struct Stretch {
    start: Edge,
    keys: usize,
}

impl Stretch {
    fn at(start: Edge) -> Self {
        Self { start, keys: 0 }
    }

    fn add(&mut self, row: Row) {
        match self.start {
            Edge::Unknown => self.start = Edge::After(row),
            _ => self.keys += 1,
        }
    }
}

pub(super) struct GapFinder<'a> {
    index: &'a OrderedIndex,
    keys: &'a dyn Keys,
    view: View,
    bounds: Bounds<'a>,
    direction: Direction,
    sought: Sought,
    /// The stretch of dead keys without a later version, which becomes a shared gap.
    dead: Stretch,
    /// The stretch of keys without a row, which becomes a private gap.
    absent: Stretch,
    /// The last row of the current cursor.
    last: Option<Row>,
    /// The rows of the current cursor since its last live one.
    passed: usize,
}

impl<'a> GapFinder<'a> {
    #[inline]
    pub(super) fn new(
        index: &'a OrderedIndex,
        keys: &'a dyn Keys,
        view: View,
        bounds: Bounds<'a>,
        direction: Direction,
        sought: Sought,
    ) -> Self {
        let (_, upper) = bounds;
        let has_start = direction == Direction::Forward || upper != Bound::Unbounded;
        let start = if has_start { Edge::Start } else { Edge::Unknown };
        let dead = Stretch::at(start.clone());
        let absent = Stretch::at(start);
        Self { index, keys, view, bounds, direction, sought, dead, absent, last: None, passed: 0 }
    }

    /// The walk opens a new cursor at the end of a gap.
    pub(super) fn resume_at(&mut self, position: &[u8]) {
        self.dead = Stretch::at(Edge::Position(position.to_vec()));
        self.last = None;
        self.passed = 0;
    }

    /// Forgets the passed keys.
    #[cold]
    pub(super) fn reset(&mut self) {
        self.dead = Stretch::default();
        self.absent = Stretch::default();
        self.last = None;
        self.passed = 0;
    }

    /// The walk has met a key that no gap may cover.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn pass_live(&mut self, row: Row, cursor: &Cursor) {
        if cursor.is_beside_damage() {
            return self.reset();
        }
        if self.passed > 0 {
            self.record(&Edge::Before(row), cursor);
            self.passed = 0;
        }
        self.last = Some(row);
    }

    /// The walk has met a dead key. Returns the position to jump to, if that key lies in a known gap.
    pub(super) fn pass_dead(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        self.count(row, cursor)?;
        self.dead.add(row);
        if self.dead.keys == PIECE_KEYS {
            self.record_shared(&Edge::After(row), cursor);
            self.dead = Stretch::at(Edge::After(row));
            // A lookup would find only this piece.
            return None;
        }
        self.find_jump(row, cursor)
    }

    /// The walk has met a version that is too new, so an older version of its key may still be live. Returns the
    /// position to jump to, if that key lies in a known gap.
    pub(super) fn pass_too_new(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        self.count(row, cursor)?;
        if self.dead.keys >= SHARED_KEYS_MIN {
            self.record_shared(&Edge::Before(row), cursor);
        }
        self.dead = Stretch::at(Edge::After(row));
        self.find_jump(row, cursor)
    }

    /// The walk has reached the end of its range.
    #[inline]
    pub(super) fn finish(&mut self, cursor: &Cursor) {
        if self.passed > 0 {
            self.record(&Edge::End, cursor);
        }
    }

    /// Counts a row that is not live. Returns `None` if the order of the keys is uncertain.
    fn count(&mut self, row: Row, cursor: &Cursor) -> Option<()> {
        if cursor.is_beside_damage() {
            self.reset();
            return None;
        }
        if self.passed == 0
            && let Some(live) = self.last
        {
            self.dead = Stretch::at(Edge::After(live));
            self.absent = Stretch::at(Edge::After(live));
        }
        self.last = Some(row);
        self.passed += 1;
        self.absent.add(row);
        Some(())
    }

    /// Looks for a gap around the key of a row, more and more rarely.
    fn find_jump(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        let is_due = self.passed > 1 && (self.passed.is_power_of_two() || self.passed % PIECE_KEYS == 2);
        if !is_due || !self.index.gaps.may_serve(&self.view) {
            return None;
        }
        let here = self.position(&Edge::Before(row), cursor)?;
        let end = self.index.gaps.skip(&here, self.direction, &self.view, self.sought)?;
        // Even one dead key joins the gap. Otherwise each finished job of a queue would leave a hole.
        self.record_shared(&Edge::Position(here), cursor);
        self.absent.keys += JUMP_KEYS;
        if self.absent.keys >= PRIVATE_KEYS_MIN {
            self.record_private(&Edge::Position(end.clone()), cursor);
        }
        // The stretch outlives the cursor.
        self.absent.start = self.position(&self.absent.start, cursor).map_or(Edge::Unknown, Edge::Position);
        Some(end)
    }

    /// Records the stretches that are long enough.
    #[inline(never)]
    fn record(&mut self, end: &Edge, cursor: &Cursor) {
        if self.dead.keys >= SHARED_KEYS_MIN {
            self.record_shared(end, cursor);
        }
        if self.absent.keys >= PRIVATE_KEYS_MIN {
            self.record_private(end, cursor);
        }
    }

    fn record_shared(&self, end: &Edge, cursor: &Cursor) {
        let Some(keys) = self.between(&self.dead.start, end, cursor) else { return };
        self.index.gaps.record_shared(keys, self.dead.keys, self.view, |keys| {
            cursor.has_all_records_between(&self.index.runs, &self.view, self.keys, &keys.start, &keys.end)
        });
    }

    fn record_private(&mut self, end: &Edge, cursor: &Cursor) {
        let absent = std::mem::take(&mut self.absent.keys);
        if self.sought == Sought::Rows
            && let Some(keys) = self.between(&self.absent.start, end, cursor)
        {
            self.index.gaps.record_private(keys, absent, self.view);
        }
    }

    /// The keys from one edge to another, if there are any.
    fn between(&self, start: &Edge, end: &Edge, cursor: &Cursor) -> Option<Range<Vec<u8>>> {
        let start = self.position(start, cursor)?;
        let end = self.position(end, cursor)?;
        let keys = if self.direction == Direction::Forward { start..end } else { end..start };
        (!keys.is_empty()).then_some(keys)
    }

    fn position(&self, edge: &Edge, cursor: &Cursor) -> Option<Vec<u8>> {
        match (edge, self.direction) {
            (Edge::Start, direction) => start_position(self.bounds, direction).map(Cow::into_owned),
            (Edge::End, direction) => match start_position(self.bounds, direction.reversed()) {
                Some(end) => Some(end.into_owned()),
                None => self.position(&Edge::After(self.last?), cursor),
            },
            (Edge::Before(row), Direction::Forward) | (Edge::After(row), Direction::Backward) => {
                cursor.whole_key(row, self.keys)
            }
            (Edge::After(row), Direction::Forward) | (Edge::Before(row), Direction::Backward) => {
                cursor.whole_key(row, self.keys).map(|key| successor(&key))
            }
            (Edge::Position(position), _) => Some(position.clone()),
            (Edge::Unknown, _) => None,
        }
    }
}
