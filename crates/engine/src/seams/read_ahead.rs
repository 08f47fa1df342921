//! Asks the system for the pages that a thread is about to read in a memory map, so that their reads overlap.
//!
//! A request costs a system call, also if the page is in memory. So a thread earns its requests with the blocks
//! that it really reads from a disk, and makes none while its data is cached. The state belongs to the thread,
//! because an iterator reads a long range in many calls.
//!
//! Invariant: only the speed depends on this module.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use super::page_cache::{blocks_read, request};

/// Without credit, a thread looks at its disk reads again after this many hints.
const HINTS_PER_LOOK: u32 = 512;
/// Requests for each block of 512 bytes that was read. They take a fraction of the time of that read.
const REQUESTS_PER_BLOCK: u64 = 4;
const CREDIT_MAX: u64 = 2048;

/// The assumed length of a lone item.
const ITEM_BYTES: usize = 160;
/// Items at most this far apart belong to one sequence.
const GAP_BYTES: usize = 32 << 10;
/// A sequence is requested as far ahead as it has come, within these bounds.
const AHEAD_BYTES: Range<usize> = 16 << 10..512 << 10;
/// How many maps can be read by turns.
const LANES: usize = 32;

thread_local! {
    /// The hints to ignore before the next look.
    static PAUSE: Cell<u32> = const { Cell::new(0) };
    static STATE: RefCell<State> = const { RefCell::new(State { credit: 0, blocks: 0, lanes: [Lane::NONE; LANES] }) };
}

struct State {
    /// The requests that the thread may still make.
    credit: u64,
    /// The blocks that it had read at the last look.
    blocks: u64,
    lanes: [Lane; LANES],
}

/// The recent reads in one map, as addresses of memory.
struct Lane {
    first: usize,
    last: usize,
    requested: Range<usize>,
}

impl Lane {
    const NONE: Self = Self { first: 0, last: 0, requested: 0..0 };

    /// Notes a read. Returns the addresses to request.
    fn next(&mut self, at: usize) -> Option<Range<usize>> {
        let last = std::mem::replace(&mut self.last, at);
        if at.abs_diff(last) > GAP_BYTES {
            (self.first, self.requested) = (at, at..at + ITEM_BYTES);
            return Some(self.requested.clone());
        }
        let length = at.abs_diff(self.first).min(AHEAD_BYTES.end);
        let (ahead, margin) =
            (length.max(AHEAD_BYTES.start), ITEM_BYTES + length.saturating_sub(AHEAD_BYTES.start));
        let Range { start, end } = self.requested;
        if at > self.first && at + margin > end {
            self.requested.end = end.max(at) + ahead;
            Some(end..self.requested.end)
        } else if at < self.first && at < start + margin {
            self.requested.start = start.min(at).saturating_sub(ahead);
            Some(self.requested.start..start)
        } else {
            None
        }
    }
}

/// Announces a read at `offset` of the memory `map`. Maps that are read by turns need different lanes.
#[inline]
pub(super) fn entry(map: Range<usize>, offset: usize, lane: usize) {
    hint(|state| {
        let wanted = state.lanes[lane % LANES].next(map.start + offset)?;
        Some(wanted.start.max(map.start)..wanted.end.min(map.end))
    });
}

/// Announces a read of exactly these items. A page fault would read up to megabytes around them.
#[inline]
pub(crate) fn will_read<T>(items: &[T]) {
    hint(|_| Some(items.as_ptr().addr()..items.as_ptr_range().end.addr()));
}

/// The same with a system call each time, for bytes that are read only once.
pub(crate) fn will_read_now(bytes: &[u8]) {
    if !bytes.is_empty() {
        request(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr());
    }
}

#[inline]
fn hint(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    match PAUSE.get() {
        0 => follow(wanted),
        pause => PAUSE.set(pause - 1),
    }
}

#[cold]
fn follow(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    STATE.with_borrow_mut(|state| {
        if state.credit == 0 {
            let before = std::mem::replace(&mut state.blocks, blocks_read());
            state.credit = (state.blocks.saturating_sub(before) * REQUESTS_PER_BLOCK).min(CREDIT_MAX);
        }
        if state.credit == 0 {
            PAUSE.set(HINTS_PER_LOOK);
        } else if let Some(addresses) = wanted(state).filter(|addresses| !addresses.is_empty()) {
            state.credit -= 1;
            request(addresses);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{AHEAD_BYTES, ITEM_BYTES, Lane};

    const MIDDLE: usize = 1 << 30;

    #[test]
    fn a_sequence_is_requested_ahead_once_and_in_few_calls_in_both_directions() {
        for step in [136, -136, 4200, -4200] {
            let (mut lane, mut requests) = (Lane::NONE, 0);
            let mut covered = lane.next(MIDDLE).unwrap();
            for at in (1..50_000).map(|item| MIDDLE.strict_add_signed(item * step)) {
                if let Some(new) = lane.next(at) {
                    assert!(
                        new.start == covered.end || new.end == covered.start,
                        "{new:?} after {covered:?}"
                    );
                    covered = covered.start.min(new.start)..covered.end.max(new.end);
                    requests += 1;
                }
                assert!(covered.contains(&at), "{at} with a step of {step}");
                assert!(covered.len() <= 3 * at.abs_diff(MIDDLE) + 2 * AHEAD_BYTES.start, "too far at {at}");
            }
            assert!(requests < 16 + covered.len() / AHEAD_BYTES.end, "{requests} requests");
        }
    }

    #[test]
    fn scattered_items_are_requested_alone() {
        let mut lane = Lane::NONE;
        for at in (1..1000).map(|item| MIDDLE + item * 7919 % 1000 * 4096) {
            assert_eq!(lane.next(at), Some(at..at + ITEM_BYTES));
        }
    }
}
