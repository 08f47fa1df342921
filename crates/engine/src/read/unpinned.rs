//! Reads without a pinned view or segment. Versions may be dropped or moved while they are being read.
//!
//! Invariant: the result was true at one moment during the call, for two reasons. The oldest snapshot is
//! raised before versions are dropped, so a result for a view that the oldest snapshot has not passed is
//! complete. And the index refers to the new copy of a moved entry before the old segment leaves the table,
//! so a repeated lookup finds the copy. `unpinned/tests.rs` checks both with Loom, with simplified versions
//! of the index and the table.

use std::ops::ControlFlow;

use crate::error::Result;
use crate::index::View;

/// A read finds a removed segment only if a compaction ends between its two steps. After this many in a row,
/// the index refers to a segment that does not exist, and the read reports that.
const MOVES_MAX: u32 = 64;

/// Looks up in the current, unpinned view. `is_final` says whether a result is valid whatever was dropped
/// meanwhile.
pub(crate) fn look_up_unpinned<T>(
    view: impl Fn() -> View,
    look_up: impl Fn(View) -> Option<T>,
    is_final: impl Fn(&T) -> bool,
    oldest_snapshot: impl Fn() -> View,
) -> Option<T> {
    loop {
        let view = view();
        let hit = look_up(view);
        if hit.as_ref().is_some_and(&is_final) {
            return hit;
        }
        let oldest_snapshot = oldest_snapshot();
        let is_below = oldest_snapshot.sequence <= view.sequence && oldest_snapshot.tail <= view.tail;
        if is_below && oldest_snapshot.time <= view.time {
            return hit;
        }
    }
}

/// Looks up and reads, and repeats both while `read` returns `Continue` because the entry was moved. The
/// `last` attempt reports its error.
pub(crate) fn read_unmoved<H, T>(
    look_up: impl Fn() -> Result<Option<H>>,
    read: impl Fn(&H) -> ControlFlow<Result<T>>,
    last: impl Fn(&H) -> Result<T>,
) -> Result<Option<T>> {
    for _ in 0..MOVES_MAX {
        let Some(hit) = look_up()? else { return Ok(None) };
        if let ControlFlow::Break(result) = read(&hit) {
            return result.map(Some);
        }
    }
    let Some(hit) = look_up()? else { return Ok(None) };
    last(&hit).map(Some)
}

#[cfg(all(test, loom))]
mod tests;
