//! Asks the system for the pages that a thread is about to read in a memory map, so that their reads from the
//! disk overlap. The engine turns the kernel's read-ahead off, because it reads entries one by one and
//! read-ahead would evict other pages.
//!
//! A *hint* is a call in which a reader announces a read. A *request* is the system call that starts to read
//! pages. A request costs time also if the pages are cached, so a hint causes one only while the thread has
//! *credit*:
//!
//! 1. A thread without credit asks the system how many blocks it has read from a disk since it last asked.
//!    Each block earns credit.
//! 2. If it has read none, it ignores the next [`HINTS_PER_CHECK`] hints.
//! 3. Otherwise each hint spends credit, until step 1 comes again.
//!
//! The state belongs to the thread, because an iterator reads a long range in many calls. The hints predict
//! their pages in different ways:
//!
//! - [`entry`] serves scans. It follows a *sequence* of nearby reads, and requests further ahead as that
//!   grows.
//! - [`will_read_entry`] requests all pages of one entry at once, and guesses its length from the last
//!   values. [`will_read_value`] then fetches the rest of a longer value.
//! - [`will_read`] and [`will_read_long`] request exactly the given items. [`will_read_now`] does so even without credit,
//!   for example for the first read of a long value.
//! - `if_reading_from_disk` requests nothing. It uses the credit only as a sign that the thread needs the
//!   disk, and then lets its caller test the page cache for `preload.rs`.
//!
//! Invariant: only the speed depends on this module.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use super::limit::all_stores_fit;
use super::page_cache::{blocks_read, page_bytes, request};

/// Without credit, a thread checks its disk reads again after this many hints.
const HINTS_PER_CHECK: u32 = 512;
/// A hint with a request costs this much credit. Any other hint costs 1, so a thread whose data is cached
/// again runs out.
const REQUEST_COST: u64 = 8;
/// Each block of 512 bytes that was read pays for four requests. They take a fraction of the time of that read.
const CREDIT_PER_BLOCK: u64 = 4 * REQUEST_COST;
/// One check earns credit for at most 2048 requests.
const CREDIT_MAX: u64 = 2048 * REQUEST_COST;
/// The assumed length of an entry while no long values were read.
const ITEM_BYTES: usize = 160;
/// The assumed length of the header and the key of an entry.
const HEADER_BYTES: usize = 64;
/// A value of at most this length hardly ever needs a second page.
const SHORT_BYTES: usize = 256;
/// A wrong guess of the length of an entry wastes at most this many bytes.
const GUESS_BYTES_MAX: usize = 16 << 10;
/// Each value that is not short lets this many further entries be guessed at its length. So rare long values
/// waste few reads.
const GUESSES_PER_VALUE: usize = 2;
/// Guesses can be saved up to this number, because scans hint at many entries before they read the values.
const GUESSES_MAX: usize = 256;
/// Two successive reads belong to one sequence if they are at most this far apart.
const JUMP_BYTES: usize = 32 << 10;
/// Each request extends a sequence by the distance from its first read to its latest, but by at least 16 KiB
/// and at most 512 KiB. So a short scan wastes little, and a long scan needs few requests.
const AHEAD_BYTES: Range<usize> = 16 << 10..512 << 10;
/// A thread follows this many sequences at once, one in each `Stream`, because a scan can alternate between
/// maps. Maps that share a stream interrupt each other's sequences.
const STREAMS: usize = 32;

thread_local! {
    /// The hints to ignore before the next check.
    static PAUSE: Cell<u32> = const { Cell::new(0) };
    static STATE: RefCell<State> = const { RefCell::new(State::NEW) };
}

struct State {
    /// Pays for the next hints and requests.
    credit: u64,
    /// The blocks that this thread had read from disks at the last check.
    blocks: u64,
    /// The sequence of reads in each map that is being scanned.
    streams: [Stream; STREAMS],
    /// The length of the last value that was not short.
    value_bytes: usize,
    /// How many entries may still take `value_bytes` as their guess.
    guesses: usize,
    /// The addresses that were guessed for the last single entry. They were requested, or lie in one page.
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

    /// Guesses the length of the next entry, and uses up one of `guesses`. Without any, it assumes a short
    /// entry.
    fn guess(&mut self) -> usize {
        let Some(left) = self.guesses.checked_sub(1) else { return ITEM_BYTES };
        self.guesses = left;
        HEADER_BYTES + self.value_bytes.min(GUESS_BYTES_MAX)
    }

    /// The addresses to request for a single entry. `place` finds the addresses of the entry for a guessed
    /// length. Returns `None` if they lie in one page, because a page fault reads that page anyway.
    fn entry(
        &mut self,
        page_bytes: usize,
        place: impl FnOnce(usize) -> Option<Range<usize>>,
    ) -> Option<Range<usize>> {
        let entry = place(self.guess())?;
        self.guessed = entry.clone();
        let first_page = entry.start / page_bytes;
        let last_page = (entry.end - 1) / page_bytes;
        (first_page != last_page).then_some(entry)
    }

    /// Notes the length of a value for the next guesses, and returns the addresses to request for it. Returns
    /// `None` if the value has at most the length of a page, or if the guess for its entry has covered it.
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
    /// The first read of the current sequence.
    first: usize,
    /// The latest read.
    last: usize,
    /// All addresses that were requested for the sequence.
    requested: Range<usize>,
}

impl Stream {
    const NONE: Self = Self { first: 0, last: 0, requested: 0..0 };

    /// Notes a read of about `item_bytes` at the address `at`. Returns the addresses to request, in the
    /// direction of the sequence; `None` if enough is requested already.
    ///
    /// For example, in a forward scan of short entries, the first read requests only its own entry, and the
    /// second read requests the next 16 KiB. The following reads request nothing until they near the end of
    /// those bytes.
    fn next(&mut self, at: usize, item_bytes: usize) -> Option<Range<usize>> {
        let last = std::mem::replace(&mut self.last, at);
        if at.abs_diff(last) > JUMP_BYTES {
            // A jump begins a new sequence.
            self.first = at;
            self.requested = at..at + item_bytes;
            return Some(self.requested.clone());
        }
        let travelled = at.abs_diff(self.first).min(AHEAD_BYTES.end);
        let ahead = travelled.max(AHEAD_BYTES.start);
        // The next request is due when the read comes this close to the edge of the requested addresses. The
        // margin grows with the sequence, so a long scan gets its pages early.
        let margin = item_bytes + travelled.saturating_sub(AHEAD_BYTES.start);
        let Range { start, end } = self.requested;
        let is_forward = at > self.first;
        let is_backward = at < self.first;
        if is_forward && at + margin > end {
            self.requested.end = end.max(at) + ahead;
            Some(end..self.requested.end)
        } else if is_backward && at < start + margin {
            self.requested.start = start.min(at).saturating_sub(ahead);
            Some(self.requested.start..start)
        } else {
            None
        }
    }
}

/// Hints at the read of an entry in a scan, at `offset` of the map with the addresses `map`.
///
/// `stream` selects the sequence to which the read belongs. Maps that are read alternately need different
/// numbers. If the thread has credit, and so has read from a disk lately, `if_cold` is called first.
#[inline]
pub(super) fn entry(map: Range<usize>, offset: usize, stream: usize, if_cold: impl FnOnce()) {
    hint(move |state| {
        if_cold();
        let item_bytes = state.guess();
        let wanted = state.streams[stream % STREAMS].next(map.start + offset, item_bytes)?;
        Some(wanted.start.max(map.start)..wanted.end.min(map.end))
    });
}

/// Calls `probe` if this thread has credit and the open stores fit into memory. The thread has then read
/// pages from a disk that could all be cached, so a preload may help.
/// `probe` must give no hint, because the state of the thread is borrowed during the call.
#[inline]
pub(crate) fn if_reading_from_disk(probe: impl FnOnce()) {
    hint(move |state| {
        if all_stores_fit() {
            // A probe costs as much as a request. `apply_hint` charges 1 for the result `None`, so this
            // charges the rest.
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

/// [`will_read`] for many pages. Each counts as a hint, so that a thread soon notices if they are not cached.
pub(crate) fn will_read_long(bytes: &[u8]) {
    let pages = u32::try_from(bytes.len() / page_bytes()).unwrap_or(u32::MAX);
    PAUSE.set(PAUSE.get().saturating_sub(pages));
    will_read(bytes);
}

/// Requests bytes that are read only once, with a system call each time.
pub(crate) fn will_read_now(bytes: &[u8]) {
    if !bytes.is_empty() {
        request(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr());
    }
}

/// Ignores a hint during a pause, and applies it otherwise. `wanted` returns the addresses to request, if
/// any.
#[inline]
fn hint(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    if !ignores_hint() {
        apply_hint(wanted);
    }
}

/// Counts a hint during a pause. Returns `false` if there is no pause, so that the caller has to give a real hint.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn ignores_hint() -> bool {
    // This form compiles to one subtraction in memory.
    let (pause, is_over) = PAUSE.get().overflowing_sub(1);
    PAUSE.set(pause);
    if is_over {
        std::hint::cold_path();
        PAUSE.set(0);
    }
    !is_over
}

/// Renews the credit if it has run out. With credit, calls `wanted` and requests its addresses. Without
/// credit, begins a pause.
#[cold]
fn apply_hint(wanted: impl FnOnce(&mut State) -> Option<Range<usize>>) {
    STATE.with_borrow_mut(|state| {
        if state.credit == 0 {
            let blocks = blocks_read();
            let new_blocks = blocks.saturating_sub(state.blocks);
            state.blocks = blocks;
            state.credit = (new_blocks * CREDIT_PER_BLOCK).min(CREDIT_MAX);
        }
        if state.credit == 0 {
            PAUSE.set(HINTS_PER_CHECK);
            return;
        }
        match wanted(state) {
            Some(addresses) if !addresses.is_empty() => {
                state.credit = state.credit.saturating_sub(REQUEST_COST);
                request(addresses);
            }
            _ => state.credit = state.credit.saturating_sub(1),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{AHEAD_BYTES, HEADER_BYTES, ITEM_BYTES, State, Stream};

    /// An address with space on both sides. It lies at the start of a page.
    const MIDDLE: usize = 1 << 30;

    #[test]
    fn a_sequence_is_requested_ahead_once_and_in_few_calls_in_both_directions() {
        // Short entries, and entries longer than a page, each forwards and backwards.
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
            // A few requests bring the sequence up to the longest distance, and all later ones have that
            // length.
            assert!(requests < 16 + covered.len() / AHEAD_BYTES.end, "{requests} requests");
        }
    }

    #[test]
    fn a_get_makes_one_request_for_an_entry_like_the_previous_one_and_none_within_a_page() {
        let mut state = State::NEW;
        // Simulates a get of the entry at offset `at`. Its value follows after 32 bytes, and a length of 0
        // stands for a short value. Returns the bytes requested for the entry and for the value.
        let mut get = |at: usize, value_bytes: usize| {
            let entry = state.entry(4096, |length| Some(MIDDLE + at..MIDDLE + at + length));
            let start = MIDDLE + at + 32;
            let value = if value_bytes > 0 { state.value(4096, start..start + value_bytes) } else { None };
            [entry, value].map(|request| request.map_or(0, |request| request.len()))
        };

        // The first long value needs its own request. The next entries are guessed at its length.
        assert_eq!(get(0, 8000), [0, 8000]);
        assert_eq!(get(0, 8000), [HEADER_BYTES + 8000, 0]);
        assert_eq!(get(0, 1000), [HEADER_BYTES + 8000, 0]);

        // A guess within one page needs no request, and a guess that is too short needs a second one.
        assert_eq!(get(3000, 1000), [0, 0]);
        assert_eq!(get(3500, 100_000), [HEADER_BYTES + 1000, 100_000]);

        // Five values have earned ten guesses, of which six are left. Each is cut to 16 KiB.
        for _ in 0..6 {
            assert_eq!(get(0, 0), [HEADER_BYTES + (16 << 10), 0]);
        }
        assert_eq!(get(3500, 0), [0, 0], "short values have used up the guesses");
        assert_eq!(get(4000, 0), [ITEM_BYTES, 0]);
    }

    #[test]
    fn larger_pages_need_fewer_requests() {
        // The three reads: an entry across 4 KiB, an entry across 16 KiB, and a value of 8000 bytes.
        let cases = [(4 << 10, [true; 3]), (16 << 10, [false, true, false]), (64 << 10, [false; 3])];
        for (page, expected) in cases {
            let mut state = State::NEW;
            let [first, second] = [4090, 16_380]
                .map(|at| state.entry(page, |length| Some(MIDDLE + at..MIDDLE + at + length)).is_some());
            let third = state.value(page, MIDDLE..MIDDLE + 8000).is_some();
            assert_eq!([first, second, third], expected, "{page}");
        }
    }

    #[test]
    fn scattered_items_are_requested_alone() {
        let mut stream = Stream::NONE;
        // The prime 7919 shuffles the pages, so that each read is far from the previous one.
        for at in (1..1000).map(|item| MIDDLE + item * 7919 % 1000 * 4096) {
            assert_eq!(stream.next(at, ITEM_BYTES), Some(at..at + ITEM_BYTES));
        }
    }

    /// Otherwise one read from a disk would make every later hint of the thread take the slow path.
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
