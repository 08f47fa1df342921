//! Compares both indexes with the log. A checksum cannot find an index that was wrong when it was written.
//!
//! The comparison sorts the keys of the log, as an open without a checkpoint does. Both indexes must give the newest
//! entry of each live key, and nothing for a dead key.
//!
//! `verify` compares neither older versions nor the count of keys. In the writer's own process it also omits
//! system entries, which have no snapshots.
//!
//! Invariant: a store whose indexes are wrong stops, because its next compaction could remove live keys.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::env::Scratch;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::format::range::RangeKey;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{ScannedEntries, VersionKind};
use crate::read::snapshot::PinnedView;
use crate::state::store_state::StoreState;

/// The caller can stop the comparison after this many keys.
const STEP_KEYS: u64 = 1 << 16;
/// A shorter list of keys needs no file.
const SPILLED_BYTES_MIN: u64 = 1 << 20;
const UNREADABLE: &str = "a frame that was just verified cannot be read any more";

/// Fails with [`ErrorKind::Damaged`] unless the indexes match the log, which must be free of damage. Commits
/// continue meanwhile.
pub(crate) fn compare_with_log(
    state: &Arc<StoreState>,
    proceed: &mut dyn FnMut() -> ControlFlow<()>,
) -> Result<()> {
    let _compacting = state.exclude_compaction();
    let pinned = PinnedView::now(state, Keyspace::OWN);
    let view = pinned.view;
    let index = &state.index;
    state.verify_checkpoint()?;
    index.verify_runs()?;
    index.verify_deadlines()?;
    index.verify_garbage()?;

    let mut unreported_keys = 0;
    let mut advance = |keys| {
        unreported_keys += keys;
        if unreported_keys < STEP_KEYS {
            return Ok(());
        }
        unreported_keys = 0;
        proceed().continue_value().ok_or_else(|| {
            Error::new(
                ErrorKind::Cancelled,
                format!("the verification of {} was stopped", state.dir.display()),
            )
        })
    };
    // Collect the keys of the log, and the ranges that it deletes.
    // The scratch of a reader would keep all keys in memory.
    let disk = Arc::clone(&state.environment.disk);
    let scratch = Scratch::new(disk, state.dir.clone(), state.options.index_memory_bytes, SPILLED_BYTES_MIN);
    let mut scanned = ScannedEntries::new(&scratch);
    let mut deleted_ranges = Vec::new();
    // System entries have no versions, so a view does not keep those of a writer still.
    let compares_system = state.lifecycle.is_read_only();
    let mut segments = state.log.segments.all();
    segments.retain(|segment| segment.kind.has_frames() && segment.end() > segment_header::LENGTH);
    for segment in segments {
        let mut keys = 0;
        index.entries.scan(&segment, segment.end(), UNREADABLE, &mut |space, key, entry| {
            if space == Space::System
                && entry.kind != VersionKind::Tombstone
                && let Some(range) = RangeKey::decode(key)
                && range.sequence() <= view.sequence
            {
                deleted_ranges.push(range);
            }
            let is_compared = match space {
                Space::System => compares_system,
                _ => {
                    entry.sequence <= view.sequence
                        && !state.namespaces.is_unreachable(space.keyspace(key), view.sequence)
                }
            };
            if is_compared {
                scanned.push(space, key, entry);
            }
            keys += 1;
        })?;
        advance(keys)?;
    }

    // Ask the indexes about the newest entry of each key.
    let mut wrong_keys = 0;
    let unreadable = || Error::damaged(&state.dir, 0, UNREADABLE);
    scanned.each_newest(&index.entries, unreadable, |space, key, entry| {
        let deletes = |range: &RangeKey| entry.sequence < range.sequence() && range.span.holds(space, key);
        let is_live = entry.kind.is_live_at(view.time) && !deleted_ranges.iter().any(deletes);
        if !index.agrees_on(space, key, is_live.then_some(entry), view) {
            wrong_keys += 1;
        }
        advance(1)
    })?;
    scratch.check()?;
    state.lifecycle.check_open()?;
    if wrong_keys == 0 { Ok(()) } else { Err(state.report_wrong_index(wrong_keys)) }
}
