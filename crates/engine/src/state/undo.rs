//! The rule that keeps a range delete undoable, and the record behind it.
//!
//! **For a day after a range delete, no automatic work drops the entries that it deleted, as long as the batch log
//! retains its commit and the disk has sixteen segments free. A retention in bytes grows by the deleted data
//! meanwhile, so that the undo itself pushes no commit out.** The drop of a namespace counts as a range delete.
//!
//! [`StoreState::undo_window`] applies the rule. The history keeps the commits of that window, so compactions copy
//! their entries. An open from a checkpoint has no history, so compaction then [waits](StoreState::waits_for_undo).
//!
//! Invariant: the commit of a range delete also writes the record. So it survives kills, and reaches all processes.

use std::sync::PoisonError;
use std::time::Duration;

use super::store_state::StoreState;
use crate::log::reserve::SEGMENTS_LEFT;
use crate::numbers::Sequence;
use crate::options::Retention;

/// Listings, repairs and the comparison of replicas leave out all keys with this prefix.
pub(crate) const KEY: &[u8] = b"pentad/settings/undo";
const DAY_NS: u64 = 24 * 3600 * 1_000_000_000;
/// New deletes extend only the last span, so that the earlier one can end.
const SPANS_MAX: usize = 2;
/// About the bytes that an entry and its delete take in the log, beyond the size of the entry.
const OVERHEAD_BYTES: u64 = 32;

/// Some consecutive range deletes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    first: Sequence,
    last: Sequence,
    /// The wall clock at the last delete, because the store time of an idle replica stands still.
    wall_ns: u64,
    /// The most data that the store had before any delete since the first.
    peak_bytes: u64,
    /// The sum of all deletes since the first, up to `peak_bytes`. It would otherwise grow forever in a trimmed log.
    deleted_bytes: u64,
    /// Whether the batch log was empty before the first delete.
    begins_log: bool,
}

/// The commits that must stay undoable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UndoWindow {
    pub(crate) first: Sequence,
    last: Sequence,
    /// Whether the state before `first` is readable although the batch log lacks that commit.
    has_base: bool,
    /// About the bytes that the undo of these commits would write.
    pub(crate) deleted_bytes: u64,
    /// The time after which the window shrinks or ends.
    pub(crate) time_left: Duration,
}

/// About the bytes of the log that the delete and the undo of some entries take. `size` is their size under a bound.
pub(crate) fn log_bytes(entries: u64, size: u64) -> u64 {
    size + OVERHEAD_BYTES * entries
}

/// The value of the record at [`KEY`]: six little-endian words for each span, in the order of its fields.
pub(crate) fn encode(spans: &[Span]) -> Vec<u8> {
    let words = spans.iter().flat_map(|span| {
        [span.first.0, span.last.0, span.wall_ns, span.peak_bytes, span.deleted_bytes, span.begins_log.into()]
    });
    words.flat_map(u64::to_le_bytes).collect()
}

fn decode(bytes: &[u8]) -> Vec<Span> {
    let span = |words: &[[u8; 8]; 6]| {
        let [first, last, wall_ns, peak_bytes, deleted_bytes, flag] = words.map(u64::from_le_bytes);
        Span {
            first: Sequence(first),
            last: Sequence(last),
            wall_ns,
            peak_bytes,
            deleted_bytes,
            begins_log: flag != 0,
        }
    };
    let (words, _) = bytes.as_chunks::<8>();
    let (spans, _) = words.as_chunks::<6>();
    spans.iter().map(span).collect()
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
        self.undo_window().is_some_and(|window| {
            (window.first..=window.last).contains(&commit)
                && (window.has_base || self.batches.oldest_or_next() < commit)
        })
    }

    /// The commit that the retention keeps in place of `first`. The commit before a range delete may be longer than
    /// the rest of the batch log, and its undo needs it.
    pub(super) fn first_to_retain(&self, first: Sequence) -> Sequence {
        let moves = first > self.batches.oldest_or_next();
        if moves && self.keeps_undo_of(first) { Sequence(first.0 - 1) } else { first }
    }

    /// Whether a compaction would drop entries that an undo needs, because the index does not know them.
    pub(crate) fn waits_for_undo(&self) -> bool {
        let begin = self.pins.history_begin();
        self.oldest_undoable() < begin && self.undo_window().is_some_and(|window| window.first < begin)
    }

    /// The recorded spans that have not ended.
    pub(crate) fn undo_spans(&self) -> Vec<Span> {
        let mut spans = match self.verified_system_value(KEY) {
            Ok(Some(value)) => decode(&value),
            // `verify` reports a damaged record, and the next range delete replaces it.
            Ok(None) | Err(_) => Vec::new(),
        };
        spans.retain(|span| span.last >= self.oldest_undoable() && self.age_ns(span) < DAY_NS);
        spans
    }

    /// Adds a commit that is about to be written.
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
        let before = log_bytes(self.index.total_len(), self.size_bytes());
        for span in spans {
            span.peak_bytes = span.peak_bytes.max(before);
            span.deleted_bytes = span.deleted_bytes.saturating_add(deleted_bytes).min(span.peak_bytes);
        }
    }

    /// Whether the store may keep data for an undo. A stated limit on the history and a nearly full disk put
    /// space first.
    pub(crate) fn can_afford_undo(&self) -> bool {
        let retention = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        let retains_nothing = matches!(retention, Retention::Commits(0) | Retention::Bytes(0));
        let limits_history = self.history_bytes.is_some_and(|bytes| bytes != u64::MAX);
        if retains_nothing || limits_history {
            return false;
        }
        self.log.reserve.free_bytes().is_some_and(|free| free >= SEGMENTS_LEFT * self.options.segment_bytes)
    }

    fn oldest_undoable(&self) -> Sequence {
        self.batches.oldest_or_next().max(self.replayed.first())
    }

    /// The time since the last delete of a span. It is the distance in either direction, because a clock that was
    /// set back must not keep the entries for years.
    fn age_ns(&self, span: &Span) -> u64 {
        self.environment.clock.wall_ns().abs_diff(span.wall_ns)
    }
}
