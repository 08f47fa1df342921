//! Keeps the entries that a range delete has removed, so that the user can undo it.
//!
//! **For a day after a range delete, no automatic work drops the entries that it deleted, as long as the
//! batch log retains its commit and the disk has sixteen segments free. A retention in bytes grows by the
//! deleted data meanwhile, so that the undo itself pushes no commit out.** The drop of a namespace counts as
//! a range delete.
//!
//! 1. The commit of a range delete also writes the *undo entry*, a system entry that lists the recent range
//!    deletes. It groups them into at most two *spans* of commits.
//! 2. [`StoreState::undo_window`] reads the undo entry, and returns the commits that must stay undoable.
//! 3. The history includes that window. So compactions copy the deleted entries.
//! 4. An open from a checkpoint has no history, so compaction then [waits](StoreState::waits_for_undo).
//!
//! Three lower limits on commits appear here:
//!
//! | limit | meaning |
//! | --- | --- |
//! | `batches.oldest_or_next()` | the retention watermark |
//! | `oldest_undoable()` | the first retained commit that no compaction has made unreadable |
//! | `pins.history_begin()` | the first commit of the history |
//!
//! The undo of commit 7 needs the state after commit 6. So the batch log must usually retain commit 6 too.
//! The exception is a span that began an empty batch log: the state before it, its *base*, is readable
//! anyway.
//!
//! Invariant: the undo entry is part of the commit of the range delete. So it survives kills, and reaches all
//! processes.

use std::time::Duration;

use super::store_state::StoreState;
use crate::log::reserve::SEGMENTS_LEFT;
use crate::numbers::Sequence;
use crate::options::Retention;

/// The key of the undo entry. Listings, repairs and the comparison of replicas leave out all keys with this
/// prefix.
pub(crate) const KEY: &[u8] = b"pentad/settings/undo";
const DAY_NS: u64 = 24 * 3600 * 1_000_000_000;
/// Once the undo entry has this many spans, new deletes extend the last one. The first span then stops
/// growing, so it can end after its day.
///
/// For example, deletes in the commits 3, 5 and 9 give the spans 3..=3 and 5..=9. Once the first span has
/// ended, a delete in commit 12 gives 5..=9 and 12..=12.
const SPANS_MAX: usize = 2;
/// About the bytes that an entry and its delete take in the log, beyond the size of the entry.
const OVERHEAD_BYTES: u64 = 32;

/// Some consecutive range deletes. The span ends a day after the last of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    /// The commit of the first delete.
    first: Sequence,
    /// The commit of the last delete.
    last: Sequence,
    /// The wall clock at the last delete, because the store time of an idle replica stands still.
    wall_ns: u64,
    /// The most data that the store had just before any delete from `first` on, including those of later
    /// spans.
    peak_bytes: u64,
    /// The bytes of all deletes from `first` on, but at most `peak_bytes`. Without that cap, the sum would
    /// grow forever if a program keeps writing keys and deleting them by range.
    deleted_bytes: u64,
    /// Whether the batch log was empty before the first delete.
    begins_log: bool,
}

/// The commits from `first` to `last`, which must stay undoable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UndoWindow {
    pub(crate) first: Sequence,
    last: Sequence,
    /// Whether the state before `first` is readable although the batch log lacks the commit before `first`.
    has_base: bool,
    /// About the bytes that the undo of these commits would write.
    pub(crate) deleted_bytes: u64,
    /// The time after which the window shrinks or ends.
    pub(crate) time_left: Duration,
}

/// About the bytes of the log that the delete and the undo of some `entries` take. `size` is the total size
/// of those entries, as a size bound counts it.
pub(crate) fn log_bytes(entries: u64, size: u64) -> u64 {
    size + OVERHEAD_BYTES * entries
}

/// The value of the undo entry at [`KEY`]: six little-endian words for each span, in the order of its fields.
pub(crate) fn encode(spans: &[Span]) -> Vec<u8> {
    let words = spans.iter().flat_map(|span| {
        [span.first.0, span.last.0, span.wall_ns, span.peak_bytes, span.deleted_bytes, span.begins_log.into()]
    });
    words.flat_map(u64::to_le_bytes).collect()
}

/// The spans of an undo entry that `encode` has written.
fn decode(bytes: &[u8]) -> Vec<Span> {
    let to_span = |words: &[[u8; 8]; 6]| {
        let [first, last, wall_ns, peak_bytes, deleted_bytes, begins_log] = words.map(u64::from_le_bytes);
        Span {
            first: Sequence(first),
            last: Sequence(last),
            wall_ns,
            peak_bytes,
            deleted_bytes,
            begins_log: begins_log != 0,
        }
    };
    let (words, _) = bytes.as_chunks::<8>();
    let (words_by_span, _) = words.as_chunks::<6>();
    words_by_span.iter().map(to_span).collect()
}

impl StoreState {
    /// The commits whose deleted entries all automatic work must keep; usually none.
    pub(crate) fn undo_window(&self) -> Option<UndoWindow> {
        let spans = self.undo_spans();
        let oldest = spans.first()?;
        if !self.can_afford_undo() {
            return None;
        }
        Some(UndoWindow {
            first: oldest.first.max(self.oldest_undoable()),
            last: spans.last()?.last,
            has_base: oldest.begins_log && oldest.first >= self.oldest_undoable(),
            deleted_bytes: oldest.deleted_bytes,
            time_left: Duration::from_nanos(DAY_NS.saturating_sub(self.age_ns(oldest))),
        })
    }

    /// Whether the state before this commit is kept for an undo.
    pub(crate) fn keeps_undo_of(&self, commit: Sequence) -> bool {
        let Some(window) = self.undo_window() else { return false };
        if !(window.first..=window.last).contains(&commit) {
            return false;
        }
        // The state before the commit is either the base of the window, or that after a retained commit.
        window.has_base || self.batches.oldest_or_next() < commit
    }

    /// Adjusts a new retention watermark, `first`. If the undo of the commit `first` is kept, returns the
    /// commit before it, whose state the undo restores. That earlier commit may be longer than the rest of
    /// the batch log, so the retention alone would not keep it.
    pub(super) fn first_to_retain(&self, first: Sequence) -> Sequence {
        let moves_watermark = first > self.batches.oldest_or_next();
        if moves_watermark && self.keeps_undo_of(first) { Sequence(first.0 - 1) } else { first }
    }

    /// Whether a compaction must wait, because the undo window begins before the history. The index does not
    /// know the deleted entries of those commits, so a compaction would drop them.
    pub(super) fn waits_for_undo(&self) -> bool {
        let begin = self.pins.history_begin();
        self.oldest_undoable() < begin && self.undo_window().is_some_and(|window| window.first < begin)
    }

    /// The recorded spans that have not ended, oldest first. A span also ends when its last commit is no
    /// longer undoable.
    pub(crate) fn undo_spans(&self) -> Vec<Span> {
        let mut spans = match self.verified_system_value(KEY) {
            Ok(Some(value)) => decode(&value),
            // `verify` reports a damaged undo entry, and the next range delete replaces it.
            Ok(None) | Err(_) => Vec::new(),
        };
        spans.retain(|span| span.last >= self.oldest_undoable() && self.age_ns(span) < DAY_NS);
        spans
    }

    /// Adds to `spans` a commit that is about to be written, and whose range deletes remove `deleted_bytes`.
    pub(crate) fn add_to_spans(&self, spans: &mut Vec<Span>, commit: Sequence, deleted_bytes: u64) {
        let wall_ns = self.environment.clock.wall_ns();
        if let Some(newest) = spans.get_mut(SPANS_MAX - 1) {
            newest.last = commit;
            newest.wall_ns = wall_ns;
        } else {
            let begins_log = self.batches.oldest_or_next() >= commit;
            spans.push(Span {
                first: commit,
                last: commit,
                wall_ns,
                peak_bytes: 0,
                deleted_bytes: 0,
                begins_log,
            });
        }

        // The undo of any span must also undo all later deletes, so every span counts this one.
        let stored_bytes = log_bytes(self.index.total_len(), self.size_bytes());
        for span in spans {
            span.peak_bytes = span.peak_bytes.max(stored_bytes);
            span.deleted_bytes = span.deleted_bytes.saturating_add(deleted_bytes).min(span.peak_bytes);
        }
    }

    /// Whether the store may keep data for an undo. It may not if the user has turned the retention off or
    /// has limited the history, or if the disk is nearly full.
    pub(crate) fn can_afford_undo(&self) -> bool {
        let retention = self.current_retention();
        let retains_nothing = matches!(retention, Retention::Commits(0) | Retention::Bytes(0));
        let limits_history = self.history_bytes.is_some_and(|bytes| bytes != u64::MAX);
        if retains_nothing || limits_history {
            return false;
        }
        self.log.reserve.free_bytes().is_some_and(|free| free >= SEGMENTS_LEFT * self.options.segment_bytes)
    }

    /// The oldest commit that is retained, and whose versions are still on the disk.
    fn oldest_undoable(&self) -> Sequence {
        self.batches.oldest_or_next().max(self.replayed.first())
    }

    /// The time since the last delete of a span. It is the distance in either direction, because a clock that
    /// was set back must not keep the entries for years.
    fn age_ns(&self, span: &Span) -> u64 {
        self.environment.clock.wall_ns().abs_diff(span.wall_ns)
    }
}
