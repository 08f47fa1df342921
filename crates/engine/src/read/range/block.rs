//! The fast path of ranges: reads the rows of one end in *blocks* of up to 25. It takes only the keys whose
//! newest version the view sees, with a value in one piece.
//!
//! The index supplies the address of the newest version of each key. For each address, one loop:
//!
//! 1. decodes the header of the entry;
//! 2. decides whether the view sees it, and skips a dead key, which is deleted or expired;
//! 3. verifies the value;
//! 4. adds the location of the row to the block.
//!
//! A block keeps only locations, so it holds no map. Returning a row then takes two slices of its segment. If
//! a step cannot decide a key, the blocks stop, and the general path in `range.rs` continues after the last
//! row. That happens if the newest version is too new for the view, if the entry is damaged or its value is
//! not in one piece, if compaction has removed its segment, and at a run of dead keys.
//!
//! `likely_some!` and `likely_ok!` act like `?`, and mark the early return as rare.
//!
//! The first blocks are short, so a short list decodes few rows in vain. An idle iterator keeps no file that compaction
//! has removed, and a close or a compaction takes effect at the next row. With `VerifyReads::Always` each value has its
//! own block, because the check belongs to the moment of the read.
//!
//! Invariants:
//! - The blocks have the same rows as `Index::scan`, and stop before the first key that they cannot decide.
//! - A block verifies no long value before the caller asks for its row. With [`VerifyReads::Always`], that
//!   holds for all values.

use crate::env::StoreMap;
use crate::format::address::Address;
use crate::format::entry::{Plain, Subject};
use crate::index::{
    CommitPosition, Direction, LONG_KEY_BYTES, NewestVersions, VersionKind, View, Visibility,
};
use crate::likely::{likely_ok, likely_some};
use crate::log::segment::Segment;
use crate::log::segment_table::Table;
use crate::options::VerifyReads;
use crate::read::snapshot::PinnedView;
use crate::state::log_entries::{any_header, fetch_in, plain_header};
use crate::value::FromMap;

/// After this many dead keys in a row the general path continues, because it records an empty span, which
/// later ranges can then skip.
const DEAD_KEYS_MAX: usize = 4;
const BLOCK_ROWS_MAX: usize = 25;
/// A longer value has a block of its own, because the caller may stop before it.
const SHORT_VALUE_BYTES: u64 = 1024;

/// Why there is no next row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The range has no further key.
    End,
    /// The general path must continue after the last row.
    Undecided,
}

/// The place of a verified row in its segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowLocation {
    /// The slot of the segment in the table of segments.
    slot: usize,
    key_start: u64,
    key_length: u64,
    value_start: u64,
    value_length: u64,
}

/// A verified row in the map of its segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct MappedRow<'t> {
    map: &'t StoreMap,
    place: RowLocation,
}

impl RowLocation {
    /// The row, unless compaction or a close has removed its segment.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn row_in(self, table: &Table) -> Option<MappedRow<'_>> {
        let segment = likely_some!(table.in_slot(self.slot));
        Some(MappedRow { map: likely_some!(segment.kept_map()), place: self })
    }
}

impl<'t> MappedRow<'t> {
    /// The key with the number of its namespace.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn full_key(self) -> &'t [u8] {
        self.map.slice(self.place.key_start, self.place.key_length).unwrap_or_else(|| lost_row())
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn value(self) -> &'t [u8] {
        self.map.slice(self.place.value_start, self.place.value_length).unwrap_or_else(|| lost_row())
    }

    /// The value, which keeps its map alive.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn owned_value<V: FromMap>(self) -> V {
        V::from_map(self.map, self.place.value_start, self.place.value_length)
    }
}

/// Panics out of line. With `expect`, the compiler would prepare the message for each row.
#[cold]
#[inline(never)]
pub(super) fn lost_row() -> ! {
    unreachable!("a row stays in the map in which it was found")
}

/// Whether the view sees the entry at `offset` of `segment`, whose header is `plain`.
#[cfg_attr(optimized, inline(always))]
fn visibility(view: &View, plain: &Plain, segment: &Segment, offset: u64) -> Visibility {
    // The fast path starts only if no range tombstone of the view touches the range.
    let is_range_deleted = || false;
    // Each case has its own call, so that the compiler need not build a position or a kind in memory.
    let decide = |kind| match plain.sequence {
        // An entry that compaction has moved records its commit.
        Some(sequence) => {
            view.visibility(CommitPosition::Sequence(sequence), kind, || view.time, is_range_deleted)
        }
        // For any other entry, its offset in the log stands for its commit.
        None => {
            let position = CommitPosition::Offset(segment.log_offset(offset));
            view.visibility(position, kind, || view.time, is_range_deleted)
        }
    };
    if plain.is_tombstone() {
        std::hint::cold_path();
        return decide(VersionKind::Tombstone);
    }
    decide(VersionKind::Value { deadline: plain.deadline })
}

/// The blocks at one end of a range. They are valid until the other end moves.
#[derive(Debug)]
pub(super) struct Blocks {
    pub(super) direction: Direction,
    /// The addresses of the keys after the current block. It prefetches the entries of the next few, which
    /// are then *prepared*.
    versions: NewestVersions,
    /// The current block.
    rows: Vec<RowLocation>,
    /// How many rows of the current block were returned.
    given: usize,
    /// The number of rows in the earlier blocks since the last seek.
    passed: usize,
    /// Set if no further block follows.
    stop: Option<Stop>,
}

/// The number of rows in the block after `passed` rows. Most callers stop after a round number of rows, so
/// blocks end at such numbers: 1, 5, 10, 15, 20, 30, ... 100, 125, 150, and so on.
fn block_rows(passed: usize) -> usize {
    let step = match passed {
        0 => 1,
        1..20 => 5,
        20..100 => 10,
        _ => BLOCK_ROWS_MAX,
    };
    step - passed % step
}

impl Blocks {
    #[inline]
    pub(super) fn new(versions: NewestVersions, direction: Direction) -> Self {
        let rows = Vec::with_capacity(BLOCK_ROWS_MAX);
        Self { direction, versions, rows, given: 0, passed: 0, stop: None }
    }

    /// The place of the next row. `None` at the end of the range, at a key that the blocks cannot decide, and
    /// if the store is closed. `is_complete` tells the first case from the others.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn next(&mut self, pinned: &PinnedView, table: &Table) -> Option<RowLocation> {
        // A closed store may have released its index, which must not look like the end of the range.
        likely_some!(pinned.state.lifecycle.check_open().ok());
        if self.given >= self.rows.len() {
            self.read_block(pinned, table);
        }
        let place = *likely_some!(self.rows.get(self.given));
        self.given += 1;
        Some(place)
    }

    /// Whether [`Self::next`] has found the end of the range.
    #[inline]
    pub(super) fn is_complete(&self) -> bool {
        self.stop == Some(Stop::End) && self.rows.is_empty()
    }

    /// Replaces the block by the next one, which is empty after a stop.
    #[inline(never)]
    fn read_block(&mut self, pinned: &PinnedView, table: &Table) {
        self.passed += self.rows.len();
        self.rows.clear();
        self.given = 0;
        if self.stop.is_none() {
            // The block also ends with the last row that the range expects its caller to take.
            let count = block_rows(self.passed).min(self.versions.expected_rest().unwrap_or(usize::MAX));
            self.stop = self.read_rows(count, pinned, table).err();
        }
    }

    /// Fills the empty block with at most `count` rows. `Ok` means that it has at least one, and that another
    /// block may follow. `Err` says why none follows; the rows that were added before remain valid.
    #[cfg_attr(optimized, inline(always))]
    fn read_rows(&mut self, count: usize, pinned: &PinnedView, table: &Table) -> Result<(), Stop> {
        let state = &**pinned.state;
        let view = pinned.view;
        let alignment = state.log.identity.alignment.bytes();
        let policy = state.options.verify_reads.get();
        // A value with its own block is verified only when the caller asks for its row. `Always` demands that
        // for every value, because a block may wait long for its caller.
        let own_block_bytes_min = if policy == VerifyReads::Always { 0 } else { SHORT_VALUE_BYTES + 1 };
        let mut dead_keys = 0;
        while self.rows.len() < count {
            let Some(address) = self.versions.next(&state.index, |address| fetch_in(table, address)) else {
                std::hint::cold_path();
                return Err(if self.versions.is_complete() { Stop::End } else { Stop::Undecided });
            };
            let slot = address.segment_slot();
            let offset = address.offset();
            let segment = likely_ok!(table.in_slot(slot).ok_or(Stop::Undecided));
            let (plain, value) = likely_ok!(plain_header(segment, offset, alignment).ok_or(Stop::Undecided));
            match visibility(&view, &plain, segment, offset) {
                Visibility::Live => dead_keys = 0,
                Visibility::Dead if dead_keys + 1 < DEAD_KEYS_MAX => {
                    dead_keys += 1;
                    continue;
                }
                Visibility::Dead | Visibility::TooNew => return Err(Stop::Undecided),
            }
            // The index cuts long keys, and reads the log to compare them. It overlooks the tombstone of such
            // a key once compaction has removed a segment, and `table` may still have that segment. So a long
            // key counts only if its segment is in the current table.
            let is_long_key = plain.key_length >= LONG_KEY_BYTES as u64;
            if is_long_key && state.log.segments.now().in_slot(slot).is_none() {
                return Err(Stop::Undecided);
            }
            let needs_own_block = value.length >= own_block_bytes_min;
            if needs_own_block && !self.rows.is_empty() {
                std::hint::cold_path();
                // This row becomes the next block.
                self.versions.step_back();
                break;
            }
            likely_ok!(value.verified(policy).ok_or(Stop::Undecided));
            self.rows.push(RowLocation {
                slot,
                key_start: plain.key,
                key_length: plain.key_length,
                value_start: value.start,
                value_length: value.length,
            });
            if needs_own_block {
                break;
            }
        }
        if self.versions.is_complete() { Err(Stop::End) } else { Ok(()) }
    }

    /// For a seek: skips the keys before the first key that `is_inside` accepts. `is_inside` gets keys with
    /// the number of their namespace, and must accept all later keys too.
    ///
    /// This works only if that key is in the current block or among the prepared addresses. Otherwise the
    /// result is `None`, and the caller must discard the blocks.
    pub(super) fn skip_to(
        &mut self,
        is_inside: impl Fn(&[u8]) -> bool,
        table: &Table,
        alignment: u64,
    ) -> Option<()> {
        // The blocks begin small again, because the caller may seek again after one row.
        self.passed = 0;
        let is_row_inside = |place: &RowLocation| Some(is_inside(place.row_in(table)?.full_key()));
        // If the last row of the block is inside, the wanted key is in the block.
        if let Some(last) = self.rows[self.given..].last()
            && is_row_inside(last)?
        {
            while !is_row_inside(&self.rows[self.given])? {
                self.given += 1;
            }
            return Some(());
        }
        // After a stop, `versions` may have passed a key that the general path must decide.
        if self.stop.is_some() {
            return None;
        }
        self.rows.clear();
        self.given = 0;
        self.skip_prepared_to(is_inside, table, alignment)
    }

    /// Continues [`Self::skip_to`] after the current block, among the prepared addresses.
    fn skip_prepared_to(
        &mut self,
        is_inside: impl Fn(&[u8]) -> bool,
        table: &Table,
        alignment: u64,
    ) -> Option<()> {
        let is_entry_inside = |address: &Address| {
            let segment = table.in_slot(address.segment_slot())?;
            let (header, ..) = any_header(segment, *address, alignment)?;
            match header.subject {
                Subject::Key(key) | Subject::Named(key) => Some(is_inside(key)),
                _ => None,
            }
        };
        if !is_entry_inside(self.versions.prepared().last()?)? {
            return None;
        }
        while !is_entry_inside(self.versions.prepared().first()?)? {
            self.versions.skip_prepared();
        }
        Some(())
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
