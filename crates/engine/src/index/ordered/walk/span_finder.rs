//! Follows a walk over the ordered index: records the spans that the walk passes, and notices when the walk
//! has entered a known span.
//!
//! It finds both [kinds of span](crate::index::ordered::empty_spans):
//!
//! - A shared span has only dead keys: they are deleted or expired at the view, and have no later version.
//!   Later views can use this span too.
//! - A private span has only *absent* keys: the view does not see them, though later commits may have
//!   written them. Only this view can use the span.
//!
//! The walk reports its rows with `pass_live`, `pass_dead` and `pass_too_new`. The finder keeps two
//! *stretches* that reach up to the current row, one of dead keys and one of absent keys. A live row ends
//! both stretches, and a row that is too new ends the dead stretch. A stretch that is long enough becomes a
//! span.
//!
//! The position after a key is named by `successor(key)`, the next possible key.
//!
//! Invariant: a shared span covers only keys that one cursor has passed. That cursor can therefore confirm
//! that no write has entered the range since.

use std::borrow::Cow;
use std::ops::{Bound, Range};

use crate::index::ordered::cursor::{Cursor, Row};
use crate::index::ordered::empty_spans::{PIECE_KEYS, Sought, successor};
use crate::index::ordered::merge::Direction;
use crate::index::ordered::ordered_index::OrderedIndex;
use crate::index::ordered::run::{Bounds, Keys};
use crate::index::version::View;

/// This many dead keys in a row are recorded as a shared span.
const SHARED_KEYS_MIN: usize = 4;
/// This many absent keys in a row are recorded as a private span.
const PRIVATE_KEYS_MIN: usize = 32;
/// A jump over a span costs about as much as passing this many keys.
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

/// An end of a stretch. "Before" and "after" follow the direction of the walk. Most stretches are too short
/// for a span, so an edge refers to a row, and decodes its key only on demand.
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
    /// An explicit position, which stays valid when the walk opens a new cursor.
    Position(Vec<u8>),
    /// No position is known, so no span can begin here.
    #[default]
    Unknown,
}

/// Adjacent keys that the walk has just passed.
#[derive(Debug, Default)]
struct Stretch {
    start: Edge,
    /// About how many keys lie after `start`.
    key_count: usize,
}

impl Stretch {
    /// An empty stretch.
    fn at(start: Edge) -> Self {
        Self { start, key_count: 0 }
    }

    /// Extends the stretch over a row. A stretch without a known start begins after that row instead.
    fn add(&mut self, row: Row) {
        match self.start {
            Edge::Unknown => self.start = Edge::After(row),
            _ => self.key_count += 1,
        }
    }
}

/// The span bookkeeping of one walk.
pub(super) struct SpanFinder<'a> {
    index: &'a OrderedIndex,
    /// Reads long keys from the log.
    keys: &'a dyn Keys,
    view: View,
    bounds: Bounds<'a>,
    direction: Direction,
    /// Only a walk that seeks live rows may use or record private spans.
    sought: Sought,
    /// The stretch of dead keys without a later version, which becomes a shared span.
    dead: Stretch,
    /// The stretch of keys that the view does not see, which becomes a private span.
    absent: Stretch,
    /// The last row of the current cursor.
    last_row: Option<Row>,
    /// The number of rows that the current cursor has yielded since its last live row.
    rows_since_live: usize,
}

impl<'a> SpanFinder<'a> {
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
        // No key names the position after all keys, where an unbounded backward walk starts.
        let has_start = direction == Direction::Forward || upper != Bound::Unbounded;
        let start = if has_start { Edge::Start } else { Edge::Unknown };
        let dead = Stretch::at(start.clone());
        let absent = Stretch::at(start);
        Self {
            index,
            keys,
            view,
            bounds,
            direction,
            sought,
            dead,
            absent,
            last_row: None,
            rows_since_live: 0,
        }
    }

    /// Notes that the walk has jumped over a span, and opens a new cursor at `position`. The dead stretch
    /// begins anew, because a shared span must come from one cursor. The absent stretch continues.
    pub(super) fn resume_at(&mut self, position: &[u8]) {
        self.dead = Stretch::at(Edge::Position(position.to_vec()));
        self.last_row = None;
        self.rows_since_live = 0;
    }

    /// Forgets both stretches. This is necessary after a stale cursor, and next to a damaged key, whose place
    /// in the order is unknown.
    #[cold]
    pub(super) fn reset(&mut self) {
        self.dead = Stretch::default();
        self.absent = Stretch::default();
        self.last_row = None;
        self.rows_since_live = 0;
    }

    /// The walk has met a key that no span may cover. That key ends both stretches. This only notes the row,
    /// so that live rows stay cheap. `count_absent` starts the new stretches when a row needs them.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn pass_live(&mut self, row: Row, cursor: &Cursor) {
        if cursor.is_beside_damage() {
            return self.reset();
        }
        if self.rows_since_live > 0 {
            self.record_long_stretches(&Edge::Before(row), cursor);
            self.rows_since_live = 0;
        }
        self.last_row = Some(row);
    }

    /// The walk has met a dead key. Returns the position to jump to, if that key lies in a known span.
    pub(super) fn pass_dead(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        if cursor.is_beside_damage() {
            self.reset();
            return None;
        }
        self.count_absent(row);
        self.dead.add(row);
        // A long span is recorded in pieces, so that a concurrent write spoils only one piece.
        if self.dead.key_count == PIECE_KEYS {
            self.record_shared(&Edge::After(row), cursor);
            self.dead = Stretch::at(Edge::After(row));
            // A search for a span around this row would find only the piece that was just recorded.
            return None;
        }
        self.find_jump(row, cursor)
    }

    /// The walk has met a version that is too new, so an older version of its key may still be live. Returns
    /// the position to jump to, if that key lies in a known span.
    ///
    /// The key counts as absent at once. If an older version is live after all, `pass_live` ends the stretch
    /// before the key, so no span covers it.
    pub(super) fn pass_too_new(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        if cursor.is_beside_damage() {
            self.reset();
            return None;
        }
        self.count_absent(row);
        if self.dead.key_count >= SHARED_KEYS_MIN {
            self.record_shared(&Edge::Before(row), cursor);
        }
        self.dead = Stretch::at(Edge::After(row));
        self.find_jump(row, cursor)
    }

    /// The walk has reached the end of its range.
    #[inline]
    pub(super) fn finish(&mut self, cursor: &Cursor) {
        if self.rows_since_live > 0 {
            self.record_long_stretches(&Edge::End, cursor);
        }
    }

    /// Adds a row that is not live to the absent stretch. If the previous row was live, both stretches begin
    /// after that row.
    fn count_absent(&mut self, row: Row) {
        if self.rows_since_live == 0
            && let Some(live) = self.last_row
        {
            self.dead = Stretch::at(Edge::After(live));
            self.absent = Stretch::at(Edge::After(live));
        }
        self.last_row = Some(row);
        self.rows_since_live += 1;
        self.absent.add(row);
    }

    /// Whether to search for a known span at the current row. A search takes a lock, so it happens only at
    /// the rows 2, 4, 8, ... after a live row, and once in every `PIECE_KEYS` rows.
    #[inline]
    fn is_span_search_due(&self) -> bool {
        let rows = self.rows_since_live;
        rows > 1 && (rows.is_power_of_two() || rows % PIECE_KEYS == 2)
    }

    /// Returns the far end of a known span around the key of `row`, if a search is due and finds such a span.
    fn find_jump(&mut self, row: Row, cursor: &Cursor) -> Option<Vec<u8>> {
        if !self.is_span_search_due() || !self.index.empty_spans.may_serve(&self.view) {
            return None;
        }
        let here = self.position(&Edge::Before(row), cursor)?;
        let end = self.index.empty_spans.skip(&here, self.direction, &self.view, self.sought)?;
        // The dead stretch joins the span, however short it is. Otherwise a queue that deletes its jobs one
        // by one would leave a dead key outside the span for each job.
        self.record_shared(&Edge::Position(here), cursor);
        // The absent stretch continues over the span. The jump counts as the keys that would cost as much to
        // pass.
        self.absent.key_count += JUMP_KEYS;
        if self.absent.key_count >= PRIVATE_KEYS_MIN {
            self.record_private(&Edge::Position(end.clone()), cursor);
        }
        // The absent stretch outlives this cursor, so its start must not refer to a row.
        self.absent.start = self.position(&self.absent.start, cursor).map_or(Edge::Unknown, Edge::Position);
        Some(end)
    }

    /// Records each stretch that is long enough as a span that reaches to `end`.
    #[inline(never)]
    fn record_long_stretches(&mut self, end: &Edge, cursor: &Cursor) {
        if self.dead.key_count >= SHARED_KEYS_MIN {
            self.record_shared(end, cursor);
        }
        if self.absent.key_count >= PRIVATE_KEYS_MIN {
            self.record_private(end, cursor);
        }
    }

    /// Records the dead stretch up to `end` as a shared span, unless a write has entered it meanwhile.
    fn record_shared(&self, end: &Edge, cursor: &Cursor) {
        let Some(range) = self.between(&self.dead.start, end, cursor) else { return };
        self.index.empty_spans.record_shared(range, self.dead.key_count, self.view, |range| {
            cursor.has_all_records_between(&self.index.runs, &self.view, self.keys, &range.start, &range.end)
        });
    }

    /// Records the absent stretch up to `end` as a private span, and restarts the count of its keys.
    fn record_private(&mut self, end: &Edge, cursor: &Cursor) {
        let key_count = std::mem::take(&mut self.absent.key_count);
        if self.sought == Sought::Rows
            && let Some(range) = self.between(&self.absent.start, end, cursor)
        {
            self.index.empty_spans.record_private(range, key_count, self.view);
        }
    }

    /// The ascending range between two edges. Returns `None` if it is empty, or if an edge has no position.
    fn between(&self, start: &Edge, end: &Edge, cursor: &Cursor) -> Option<Range<Vec<u8>>> {
        let start = self.position(start, cursor)?;
        let end = self.position(end, cursor)?;
        let range = if self.direction == Direction::Forward { start..end } else { end..start };
        if range.is_empty() { None } else { Some(range) }
    }

    /// The position of an edge. Returns `None` if the edge is unknown, or if its key is unreadable.
    fn position(&self, edge: &Edge, cursor: &Cursor) -> Option<Vec<u8>> {
        match (edge, self.direction) {
            (Edge::Start, direction) => start_position(self.bounds, direction).map(Cow::into_owned),
            // A walk ends where the opposite walk would start.
            (Edge::End, direction) => match start_position(self.bounds, direction.reversed()) {
                Some(end) => Some(end.into_owned()),
                // The range has no upper bound, so the stretch ends after its last row.
                None => self.position(&Edge::After(self.last_row?), cursor),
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
