//! Asks the system for the pages that a thread is about to read in a memory map, so that their reads overlap.
//!
//! A request costs a system call, also if the page is in memory. So a thread earns its requests with the blocks
//! that it really reads from a disk, and makes none while its data is cached. The state belongs to the thread,
//! because an iterator reads a long range in many calls.
//!
//! The engine turns the kernel's read-ahead off, because it reads entries one by one and read-ahead would
//! evict other pages. Opens and compactions request the next pages themselves. Ranges and batch reads do so
//! only while their thread really reads from a disk.
//!
//! Such a thread also requests all pages of an entry at once. It guesses the length from the last values that
//! it read, and a second request fetches the rest of a longer value. The first read of a long value always
//! requests all its pages.
//!
//! Invariant: only the speed depends on this module.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use super::limit::all_stores_fit;
use super::page_cache::{blocks_read, page_bytes, request};

/// Without credit, a thread checks its disk reads again after this many hints.
const HINTS_PER_CHECK: u32 = 512;
/// A request costs this much credit. Any other hint costs 1, so a thread whose data is cached again runs out.
const REQUEST_COST: u64 = 8;
/// Each block of 512 bytes that was read pays for four requests. They take a fraction of the time of that read.
const CREDIT_PER_BLOCK: u64 = 4 * REQUEST_COST;
const CREDIT_MAX: u64 = 2048 * REQUEST_COST;
/// The assumed length of a single item.
const ITEM_BYTES: usize = 160;
/// The assumed length of the head and the key of an entry.
const HEAD_BYTES: usize = 64;
/// A value of at most this length hardly ever needs a second page.
const SHORT_BYTES: usize = 256;
/// A wrong guess of the length of an entry wastes at most this many bytes.
const GUESS_BYTES_MAX: usize = 16 << 10;
/// A value earns guesses, so rare long values waste few reads. Scans hint at many entries before
/// they read the values.
const GUESSES_PER_VALUE: usize = 2;
const GUESSES_MAX: usize = 256;
/// Items at most this far apart belong to one sequence.
const GAP_BYTES: usize = 32 << 10;
/// A sequence is requested as far ahead as it has come, within these bounds.
const AHEAD_BYTES: Range<usize> = 16 << 10..512 << 10;
/// How many maps can be read alternately.
const STREAMS: usize = 32;

thread_local! {
    /// The hints to ignore before the next check.
    static PAUSE: Cell<u32> = const { Cell::new(0) };
    static STATE: RefCell<State> = const { RefCell::new(State::NEW) };
}

struct State {
    /// Pays for the next hints and requests.
    credit: u64,
    /// The blocks that this thread had read at the last check.
    blocks: u64,
    streams: [Stream; STREAMS],
    /// The length of the last value that was not short.
    value_bytes: usize,
    /// How many entries may still take `value_bytes` as their guess.
    guesses: usize,
    /// The addresses that were requested for the last single entry.
    guessed: Range<usize>,
}

impl State {
    const NEW: Self = Self {
        credit: 0,
        blocks: 0,
        streams: [Stream::NONE; STREAMS],
        value_bytes: 0,
        guesses: 0,
        guessed: 0..0,
    };

    /// Guesses the length of the next entry.
    fn guess(&mut self) -> usize {
        let Some(left) = self.guesses.checked_sub(1) else { return ITEM_BYTES };
        self.guesses = left;
        HEAD_BYTES + self.value_bytes.min(GUESS_BYTES_MAX)
    }

    /// The addresses to request for a single entry; `place` finds them for a length. None if a page fault reads
    /// them all.
    fn entry(
        &mut self,
        page_bytes: usize,
        place: impl FnOnce(usize) -> Option<Range<usize>>,
    ) -> Option<Range<usize>> {
        self.guessed = place(self.guess())?;
        Some(self.guessed.clone()).filter(|entry| entry.start / page_bytes != (entry.end - 1) / page_bytes)
    }

    /// The addresses to request for a value whose head was read.
    fn value(&mut self, page_bytes: usize, value: Range<usize>) -> Option<Range<usize>> {
        self.value_bytes = value.len();
        self.guesses = GUESSES_MAX.min(self.guesses + GUESSES_PER_VALUE);
        let guessed = std::mem::take(&mut self.guessed);
        let is_requested = guessed.start <= value.start && value.end <= guessed.end;
        (value.len() > page_bytes && !is_requested).then_some(value)
    }
}

/// The recent reads in one map, as addresses of memory.
struct Stream {
    first: usize,
    last: usize,
    requested: Range<usize>,
}

impl Stream {
    const NONE: Self = Self { first: 0, last: 0, requested: 0..0 };

    /// Notes a read of about `item_bytes`. Returns the addresses to request, in the direction of the sequence.
    fn next(&mut self, at: usize, item_bytes: usize) -> Option<Range<usize>> {
        let last = std::mem::replace(&mut self.last, at);
        if at.abs_diff(last) > GAP_BYTES {
            // A jump begins a new sequence.
            self.first = at;
            self.requested = at..at + item_bytes;
            return Some(self.requested.clone());
        }
        let length = at.abs_diff(self.first).min(AHEAD_BYTES.end);
        let ahead = length.max(AHEAD_BYTES.start);
        // The next request is due when the read comes this close to the edge of the requested addresses.
        let margin = item_bytes + length.saturating_sub(AHEAD_BYTES.start);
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

/// Hints at a read at `offset` of the memory `map`. Maps that are read alternately need different streams.
#[inline]
pub(super) fn entry(map: Range<usize>, offset: usize, stream: usize, if_cold: impl FnOnce()) {
    hint(move |state| {
        if_cold();
        let item_bytes = state.guess();
        let wanted = state.streams[stream % STREAMS].next(map.start + offset, item_bytes)?;
        Some(wanted.start.max(map.start)..wanted.end.min(map.end))
    });
}

/// Calls `probe` if this thread has read from a disk lately, although the stores fit into memory. It must give no hint.
#[inline]
pub(crate) fn if_reading_from_disk(probe: impl FnOnce()) {
    hint(move |state| {
        if all_stores_fit() {
            state.credit = state.credit.saturating_sub(REQUEST_COST - 1);
            probe();
        }
        None
    });
}

/// Hints at a read of exactly these items. A page fault would read up to megabytes around them.
#[inline]
pub(crate) fn will_read<T>(items: &[T]) {
    hint(|_| Some(items.as_ptr().addr()..items.as_ptr_range().end.addr()));
}

/// Hints at the read of a single entry with its value, so that one request of the disk brings all its pages.
/// Its length is guessed from the previous values. `place` finds its addresses for such a length.
#[inline]
pub(crate) fn will_read_entry(place: impl FnOnce(usize) -> Option<Range<usize>>) {
    hint(|state| state.entry(page_bytes(), place));
}

/// Hints at the read of a value. Page faults would read its pages one by one.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn will_read_value(value: &[u8]) {
    if value.len() > SHORT_BYTES {
        hint(|state| state.value(page_bytes(), value.as_ptr().addr()..value.as_ptr_range().end.addr()));
    }
}

/// Requests bytes that are read only once, with a system call each time.
pub(crate) fn will_read_now(bytes: &[u8]) {
    if !bytes.is_empty() {
        request(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr());
    }
}

#[inline]
fn hint(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    match PAUSE.get() {
        0 => apply_hint(wanted),
        pause => PAUSE.set(pause - 1),
    }
}

#[cold]
fn apply_hint(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    STATE.with_borrow_mut(|state| {
        if state.credit == 0 {
            let before = std::mem::replace(&mut state.blocks, blocks_read());
            state.credit = (state.blocks.saturating_sub(before) * CREDIT_PER_BLOCK).min(CREDIT_MAX);
        }
        if state.credit == 0 {
            PAUSE.set(HINTS_PER_CHECK);
        } else if let Some(addresses) = wanted(state).filter(|addresses| !addresses.is_empty()) {
            state.credit = state.credit.saturating_sub(REQUEST_COST);
            request(addresses);
        } else {
            state.credit = state.credit.saturating_sub(1);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{AHEAD_BYTES, HEAD_BYTES, ITEM_BYTES, State, Stream};

    const MIDDLE: usize = 1 << 30;

    #[test]
    fn a_sequence_is_requested_ahead_once_and_in_few_calls_in_both_directions() {
        for step in [136, -136, 4200, -4200] {
            let mut stream = Stream::NONE;
            let mut requests = 0;
            let mut covered = stream.next(MIDDLE, ITEM_BYTES).unwrap();
            for at in (1..50_000).map(|item| MIDDLE.strict_add_signed(item * step)) {
                if let Some(new) = stream.next(at, ITEM_BYTES) {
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
    fn a_get_makes_one_request_for_an_entry_like_the_previous_one_and_none_within_a_page() {
        let mut state = State::NEW;
        let mut get = |at: usize, value: usize| {
            let entry = state.entry(4096, |length| Some(MIDDLE + at..MIDDLE + at + length));
            let start = MIDDLE + at + 32;
            let value = (value > 0).then(|| state.value(4096, start..start + value)).flatten();
            [entry, value].map(|request| request.map_or(0, |request| request.len()))
        };
        assert_eq!(get(0, 8000), [0, 8000]);
        assert_eq!(get(0, 8000), [HEAD_BYTES + 8000, 0]);
        assert_eq!(get(0, 1000), [HEAD_BYTES + 8000, 0]);
        assert_eq!(get(3000, 1000), [0, 0]);
        assert_eq!(get(3500, 100_000), [HEAD_BYTES + 1000, 100_000]);
        for _ in 0..6 {
            assert_eq!(get(0, 0), [HEAD_BYTES + (16 << 10), 0]);
        }
        assert_eq!(get(3500, 0), [0, 0], "short values have used up the guesses");
        assert_eq!(get(4000, 0), [ITEM_BYTES, 0]);
    }

    #[test]
    fn larger_pages_need_fewer_requests() {
        for (page, expected) in
            [(4 << 10, [true; 3]), (16 << 10, [false, true, false]), (64 << 10, [false; 3])]
        {
            let mut state = State::NEW;
            let [first, second] = [4090, 16_380]
                .map(|at| state.entry(page, |length| Some(MIDDLE + at..MIDDLE + at + length)).is_some());
            assert_eq!(
                [first, second, state.value(page, MIDDLE..MIDDLE + 8000).is_some()],
                expected,
                "{page}"
            );
        }
    }

    #[test]
    fn scattered_items_are_requested_alone() {
        let mut stream = Stream::NONE;
        for at in (1..1000).map(|item| MIDDLE + item * 7919 % 1000 * 4096) {
            assert_eq!(stream.next(at, ITEM_BYTES), Some(at..at + ITEM_BYTES));
        }
    }

    /// After one read from a disk, every later call of the thread took some hundred instructions more.
    #[test]
    fn hints_without_a_request_use_up_the_credit() {
        use super::{CREDIT_MAX, STATE, apply_hint};
        STATE.with_borrow_mut(|state| state.credit = CREDIT_MAX);
        for _ in 0..CREDIT_MAX {
            apply_hint(|_| None);
        }
        assert_eq!(STATE.with_borrow(|state| state.credit), 0);
    }
}
