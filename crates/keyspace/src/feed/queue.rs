//! The commits and the events that a watch has yet to report.
//!
//! Invariant: a queue holds no value, and stays short if nobody reads it.

use std::collections::VecDeque;
use std::ops::Range;

use crate::watch::Event;

/// A longer queue merges further commits into one span, and its watch reads all commits of the span.
const SPANS_MAX: usize = 4_096;
/// A queue loses its expiries at this length, or at about this many bytes of keys.
const NOTICES_MAX: usize = SPANS_MAX + 16_384;
const KEY_BYTES_MAX: usize = 4 << 20;

pub(super) enum Notice {
    /// Commits that may change a watched key.
    Commits(Range<u64>),
    /// An expiry or a loss.
    Event(Event),
}

pub(super) type Queue = VecDeque<Notice>;

pub(super) fn push(queue: &mut Queue, span: Range<u64>) {
    match (queue.len() >= SPANS_MAX, queue.back_mut()) {
        (is_full, Some(Notice::Commits(last))) if is_full || last.end >= span.start => last.end = span.end,
        _ => queue.push_back(Notice::Commits(span)),
    }
}

/// Adds the expiry of `key`, which precedes the commit `next`.
pub(super) fn push_expiry(queue: &mut Queue, key: &[u8], expiry: Event, next: u64) {
    if queue.len() < NOTICES_MAX && queue.len() * key.len() < KEY_BYTES_MAX {
        queue.push_back(Notice::Event(expiry));
    } else {
        // A watch never goes back, so 0 stands for its position.
        *queue = [Notice::Event(Event::Lost(0)), Notice::Commits(0..next)].into();
    }
}
