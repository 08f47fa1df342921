//! Compares the hash index and the ordered index with the log. `verify` does this after it has found the
//! files sound, because a checksum cannot find an index that was already wrong when it was written.
//!
//! 1. Pin a view, so that commits can continue, and verify the checksums of the indexes.
//! 2. Scan the log and sort its entries by key, as an open without a checkpoint does.
//! 3. Ask the indexes about each key. Both must give the newest entry of a live key, and nothing for a key
//!    that is deleted or expired.
//!
//! The comparison covers neither older versions nor the count of keys. In the writer's own process it also
//! omits system entries.
//!
//! Invariant: a store whose indexes are wrong stops, because its next compaction could remove live keys.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use crate::env::Scratch;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::format::range::RangeKey;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::index::{ScannedEntries, VersionKind, View};
use crate::read::snapshot::PinnedView;
use crate::state::store_state::StoreState;

/// The caller can stop the comparison after this many keys.
const STEP_KEYS: u64 = 1 << 16;
/// The sort keeps a list of fewer bytes in memory, even beyond the memory limit.
const SPILLED_BYTES_MIN: u64 = 1 << 20;
/// The error text for a failed read of the log. The caller has verified the log just before.
const UNREADABLE: &str = "a frame that was just verified cannot be read any more";

/// Fails with [`ErrorKind::Damaged`] unless the indexes match the log, which must be free of damage. Commits
/// continue meanwhile.
///
/// `proceed` is called now and then. If it breaks, the comparison fails with [`ErrorKind::Cancelled`].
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

    // The sort gets its own `Scratch`, which spills long lists to files. The `Scratch` of a read-only store
    // would keep all keys in memory.
    let disk = Arc::clone(&state.environment.disk);
    let scratch = Scratch::new(disk, state.dir.clone(), state.options.index_memory_bytes, SPILLED_BYTES_MIN);
    let mut cancellation = Cancellation { dir: &state.dir, proceed, keys_since_call: 0 };
    let log = scan_log(state, view, &scratch, &mut cancellation)?;
    let wrong_keys = count_wrong_keys(state, view, log, &mut cancellation)?;

    // The count means nothing if a file of the sort was damaged, or if the store was closed meanwhile.
    scratch.check()?;
    state.lifecycle.check_open()?;
    if wrong_keys == 0 { Ok(()) } else { Err(state.report_wrong_index(wrong_keys)) }
}

/// The contents of the log, as far as a view includes them.
struct LogContents {
    entries: ScannedEntries,
    /// The range tombstones. Each deletes the older entries in its range of keys.
    deleted_ranges: Vec<RangeKey>,
}

/// Reads all segments that have entries, and collects the entries that the comparison covers.
fn scan_log(
    state: &StoreState,
    view: View,
    scratch: &Scratch,
    cancellation: &mut Cancellation<'_>,
) -> Result<LogContents> {
    let mut entries = ScannedEntries::new(scratch);
    let mut deleted_ranges = Vec::new();
    // The indexes keep no older versions of system entries. So a writer can replace them despite the view.
    let compares_system_entries = state.lifecycle.is_read_only();
    let mut segments = state.log.segments.all();
    segments.retain(|segment| segment.kind.has_frames() && segment.end() > segment_header::LENGTH);
    for segment in segments {
        let mut scanned_keys = 0;
        state.index.entries.scan(&segment, segment.end(), UNREADABLE, &mut |space, key, entry| {
            // A range tombstone is stored as a system entry, whose key holds the range and its commit.
            let is_system_value = space == Space::System && entry.kind != VersionKind::Tombstone;
            if is_system_value
                && let Some(range) = RangeKey::decode(key)
                && range.sequence() <= view.sequence
            {
                deleted_ranges.push(range);
            }
            let is_compared = match space {
                Space::System => compares_system_entries,
                // The view sees neither later commits nor the entries of a dropped namespace.
                _ => {
                    entry.sequence <= view.sequence
                        && !state.namespaces.is_unreachable(space.keyspace(key), view.sequence)
                }
            };
            if is_compared {
                entries.push(space, key, entry);
            }
            scanned_keys += 1;
        })?;
        cancellation.advance(scanned_keys)?;
    }
    Ok(LogContents { entries, deleted_ranges })
}

/// Asks the indexes about the newest entry of each key in `log`. Returns the number of wrong answers.
fn count_wrong_keys(
    state: &StoreState,
    view: View,
    log: LogContents,
    cancellation: &mut Cancellation<'_>,
) -> Result<u64> {
    let LogContents { entries, deleted_ranges } = log;
    let index = &state.index;
    let mut wrong_keys = 0;
    let unreadable = || Error::damaged(&state.dir, 0, UNREADABLE);
    entries.each_newest(&index.entries, unreadable, |space, key, entry| {
        let deletes_entry =
            |range: &RangeKey| entry.sequence < range.sequence() && range.span.holds(space, key);
        let is_live = entry.kind.is_live_at(view.time) && !deleted_ranges.iter().any(deletes_entry);
        let expected = is_live.then_some(entry);
        if !index.agrees_on(space, key, expected, view) {
            wrong_keys += 1;
        }
        cancellation.advance(1)
    })?;
    Ok(wrong_keys)
}

/// Lets the caller stop the comparison of the store in `dir`.
struct Cancellation<'a> {
    dir: &'a Path,
    proceed: &'a mut dyn FnMut() -> ControlFlow<()>,
    /// The keys that were handled since the last call of `proceed`.
    keys_since_call: u64,
}

impl Cancellation<'_> {
    /// Counts `keys` as handled. After [`STEP_KEYS`] keys, calls `proceed` and fails if it breaks.
    fn advance(&mut self, keys: u64) -> Result<()> {
        self.keys_since_call += keys;
        if self.keys_since_call < STEP_KEYS {
            return Ok(());
        }
        self.keys_since_call = 0;
        if (self.proceed)().is_break() {
            let text = format!("the verification of {} was stopped", self.dir.display());
            return Err(Error::new(ErrorKind::Cancelled, text));
        }
        Ok(())
    }
}
