//! The fast path of ranges: keys whose newest version the view sees, with a verified value in one piece.
//!
//! Invariant: it returns the same rows as `Index::scan`, and stops before the first key that it cannot
//! decide.

use crate::index::{NewestVersions, VersionKind, Visibility};
use crate::likely::likely_ok;
use crate::log::payload::MappedValue;
use crate::log::segment_table::Table;
use crate::read::snapshot::PinnedView;
use crate::state::log_entries::{fetch_in, plain_parts};

/// After this many dead keys in a row the general path continues, because it records the gap for later
/// ranges.
const DEAD_KEYS_MAX: usize = 4;

/// Why there is no next row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    End,
    /// The general path must continue after the last row.
    Undecided,
}

/// A verified row in the map of its segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MappedRow<'t> {
    pub(crate) key: &'t [u8],
    pub(crate) value: &'t [u8],
    pub(crate) place: MappedValue<'t>,
}

/// The next row, with its full key.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn next_row<'t>(
    versions: &mut NewestVersions,
    pinned: &PinnedView,
    table: &'t Table,
) -> Result<MappedRow<'t>, Stop> {
    let state = &*pinned.state;
    for _ in 0..DEAD_KEYS_MAX {
        let Some(address) = versions.next(&state.index, |address| fetch_in(table, address)) else {
            std::hint::cold_path();

            return Err(if versions.is_complete() { Stop::End } else { Stop::Undecided });
        };
        let segment = likely_ok!(table.in_slot(address.segment_slot()).ok_or(Stop::Undecided));
        let parts = plain_parts(segment, address.offset(), state.log.identity.alignment.bytes());
        let (plain, entry) = likely_ok!(parts.ok_or(Stop::Undecided));
        let Some(place) = entry.value else {
            std::hint::cold_path();
            if pinned.view.includes(entry.commit_position) {
                continue;
            }
            break;
        };
        // No range tombstone of the view touches the range.
        let kind = VersionKind::Value { deadline: plain.deadline };
        match pinned.view.visibility(entry.commit_position, kind, || pinned.view.time, || false) {
            Visibility::Live => {}
            Visibility::Dead => continue,
            Visibility::TooNew => break,
        }
        let value = likely_ok!(place.verified(state.options.verify_reads).ok_or(Stop::Undecided));
        return Ok(MappedRow { key: entry.key, value, place });
    }
    Err(Stop::Undecided)
}
