//! The fast path of ranges: keys whose newest version the view sees, with a verified value in one piece.
//!
//! Invariant: it returns the same rows as `Index::scan`, and stops before the first key that it cannot
//! decide.

use crate::format::address::Address;
use crate::format::entry::Subject;
use crate::index::{NewestVersions, RangeTombstoneSet, Visibility};
use crate::log::payload::MappedValue;
use crate::log::segment_table::Table;
use crate::read::snapshot::PinnedView;
use crate::state::log_entries::{any_head, entry_of, fetch_in, plain_row};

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
            return Err(if versions.is_complete() { Stop::End } else { Stop::Undecided });
        };
        let (key, place) = match plain_row(table, address, state.log.identity.alignment.bytes(), &pinned.view)
        {
            Some(row) => row,
            None => match any_row(pinned, table, address).ok_or(Stop::Undecided)? {
                Some(row) => row,
                None => continue,
            },
        };
        let value = place.verified(state.options.verify_reads).ok_or(Stop::Undecided)?;
        return Ok(MappedRow { key, value, place });
    }
    Err(Stop::Undecided)
}

/// Decides the visibility of an entry with flags. `Some(None)` if its key is deleted or has expired.
#[inline(never)]
fn any_row<'t>(
    pinned: &PinnedView,
    table: &'t Table,
    address: Address,
) -> Option<Option<(&'t [u8], MappedValue<'t>)>> {
    let segment = table.in_slot(address.segment_slot())?;
    let (head, layout) = any_head(segment, address, pinned.state.log.identity.alignment.bytes())?;
    let (Subject::Key(key) | Subject::Named(key)) = head.subject else { return None };
    let entry = entry_of(segment, (pinned.keyspace.keys(), key), &head, &layout);
    match entry.visibility(pinned.view, &RangeTombstoneSet::default()) {
        Visibility::Live => Some(Some((key, entry.value?))),
        Visibility::Dead => Some(None),
        Visibility::TooNew => None,
    }
}
