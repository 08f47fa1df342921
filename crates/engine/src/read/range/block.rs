//! The fast path of ranges: reads rows in blocks. It takes the keys whose newest version the view sees, with a
//! value in one piece.
//!
//! One loop decodes the entries of a block, decides their visibility, and verifies their values. The block keeps only
//! the places of its rows, so it holds no map. Returning a row then takes two slices.
//!
//! Invariants:
//! - The blocks have the same rows as `Index::scan`, and stop before the first key that they cannot decide.
//! - A block verifies no long value before the caller asks for its row. With [`VerifyReads::Always`], that holds
//!   for all values.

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
use crate::state::log_entries::{any_head, fetch_in, plain_head};
use crate::value::Value;

/// After this many dead keys in a row the general path continues, because it records the gap for later
/// ranges.
const DEAD_KEYS_MAX: usize = 4;
const BLOCK_ROWS_MAX: usize = 25;
/// A longer value has a block of its own, because the caller may stop before it.
const SHORT_VALUE_BYTES: u64 = 1024;

/// Why there is no next row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    End,
    /// The general path must continue after the last row.
    Undecided,
}

/// The place of a verified row in its segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowLocation {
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
    pub(super) fn owned_value(self) -> Value {
        Value::new(self.map, self.place.value_start, self.place.value_length)
    }
}

/// Panics out of line. With `expect`, the compiler would prepare the message for each row.
#[cold]
#[inline(never)]
pub(super) fn lost_row() -> ! {
    unreachable!("a row stays in the map in which it was found")
}

/// The meaning of an entry for a view that has no range tombstone in the range.
#[cfg_attr(optimized, inline(always))]
fn visibility(view: &View, plain: &Plain, segment: &Segment, offset: u64) -> Visibility {
    // With a call for each case, the compiler builds no position and no kind.
    let decide = |kind| match plain.sequence {
        Some(sequence) => view.visibility(CommitPosition::Sequence(sequence), kind, || view.time, || false),
        None => {
            view.visibility(CommitPosition::Offset(segment.log_offset(offset)), kind, || view.time, || false)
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
    versions: NewestVersions,
    /// The current block, and how many of its rows were returned.
    rows: Vec<RowLocation>,
    given: usize,
    /// The rows of the earlier blocks since the last seek.
    passed: usize,
    /// Set if no further block follows.
    stop: Option<Stop>,
}

/// The number of rows in the block after `passed` rows. Most limits are round numbers, so blocks end at those.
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

    /// The place of the next row. `None` after the last block, and if the store is closed.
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
            let count = block_rows(self.passed).min(self.versions.expected_rest().unwrap_or(usize::MAX));
            self.stop = self.read_rows(count, pinned, table).err();
        }
    }

    /// Adds at least one row and at most `count`, unless it stops.
    #[cfg_attr(optimized, inline(always))]
    fn read_rows(&mut self, count: usize, pinned: &PinnedView, table: &Table) -> Result<(), Stop> {
        let state = &**pinned.state;
        let view = pinned.view;
        let alignment = state.log.identity.alignment.bytes();
        let policy = state.options.verify_reads;
        // A block may wait long for its caller, so an early check would not count as one at the read.
        let alone_from_bytes = if policy == VerifyReads::Always { 0 } else { SHORT_VALUE_BYTES + 1 };
        let mut dead_keys = 0;
        while self.rows.len() < count {
            let Some(address) = self.versions.next(&state.index, |address| fetch_in(table, address)) else {
                std::hint::cold_path();
                return Err(if self.versions.is_complete() { Stop::End } else { Stop::Undecided });
            };
            let slot = address.segment_slot();
            let offset = address.offset();
            let segment = likely_ok!(table.in_slot(slot).ok_or(Stop::Undecided));
            let (plain, value) = likely_ok!(plain_head(segment, offset, alignment).ok_or(Stop::Undecided));
            match visibility(&view, &plain, segment, offset) {
                Visibility::Live => dead_keys = 0,
                Visibility::Dead if dead_keys + 1 < DEAD_KEYS_MAX => {
                    dead_keys += 1;
                    continue;
                }
                Visibility::Dead | Visibility::TooNew => return Err(Stop::Undecided),
            }
            // The cursor does not see the tombstone of a long key in a removed segment, which `table` may still have.
            if plain.key_length >= LONG_KEY_BYTES as u64 && state.log.segments.now().in_slot(slot).is_none() {
                return Err(Stop::Undecided);
            }
            let is_alone = value.length >= alone_from_bytes;
            if is_alone && !self.rows.is_empty() {
                std::hint::cold_path();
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
            if is_alone {
                break;
            }
        }
        if self.versions.is_complete() { Err(Stop::End) } else { Ok(()) }
    }

    /// Skips the keys before the first one that `is_inside` accepts, if that key was prepared. It must accept all
    /// later keys. After `None`, the blocks are useless.
    pub(super) fn skip_to(
        &mut self,
        is_inside: impl Fn(&[u8]) -> bool,
        table: &Table,
        alignment: u64,
    ) -> Option<()> {
        // The caller may seek again after one row.
        self.passed = 0;
        let is_row_inside = |place: &RowLocation| Some(is_inside(place.row_in(table)?.full_key()));
        if let Some(last) = self.rows[self.given..].last()
            && is_row_inside(last)?
        {
            while !is_row_inside(&self.rows[self.given])? {
                self.given += 1;
            }
            return Some(());
        }
        // After a stop, the versions have passed the key that the general path must decide.
        if self.stop.is_some() {
            return None;
        }
        self.rows.clear();
        self.given = 0;
        let is_entry_inside = |address: &Address| {
            let segment = table.in_slot(address.segment_slot())?;
            match any_head(segment, *address, alignment)?.0.subject {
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
