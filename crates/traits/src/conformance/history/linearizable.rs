//! Checks that the history of one key is linearizable: its operations can be ordered so that the order agrees
//! with real time and every answer is right. Keys are independent, so a test checks each key on its own.
//!
//! An operation that never returned is *open*: it may take effect at any time after its call, or never.
//!
//! [`is_linearizable`] builds the order by backtracking (J. Wing and C. Gong, "Testing and Verifying
//! Concurrent Objects", 1993):
//!
//! 1. `Events` lists the calls and returns of the operations that are not ordered yet, by time.
//! 2. Each call before the first return is a candidate for the next place in the order. If the candidate's
//!    answer fits the current value, `Search` appends it to the order, and its events leave the list.
//! 3. If no candidate fits, the search takes the last operation back, and tries the candidate after it.
//! 4. The history is linearizable once only open operations are left. It is not if the search runs out of
//!    operations to take back.
//!
//! A cache keeps the search from visiting a configuration twice (G. Lowe, "Testing for Linearizability",
//! 2016). The cache stores a set of operations as the exclusive or of one random 128-bit number per operation
//! (A. Zobrist, "A New Hashing Method", 1970). So memory grows with the steps of the search, not with steps
//! times the length of the history. A collision, should one ever occur, can make a correct history look
//! wrong, but never a wrong one correct.

use std::collections::HashSet;

use super::{Action, Operation, Value};

/// The value of the key, or `None` while the key is absent.
type State = Option<Value>;

/// The state after `action` is applied to `state`. `None` if the action's answer would be wrong in `state`.
fn state_after(state: State, action: Action) -> Option<State> {
    match action {
        Action::Put(value) => Some(Some(value)),
        Action::Delete => Some(None),
        Action::Get(answer) => (answer == state).then_some(state),
        Action::Swap { expected, new, swapped } => {
            let would_swap = expected == state;
            // An unknown answer fits either outcome.
            let is_answer_right = swapped.is_none_or(|swapped| swapped == would_swap);
            let next_state = if would_swap { Some(new) } else { state };
            is_answer_right.then_some(next_state)
        }
    }
}

/// Whether `next` needs the open write that comes right before it, and that has replaced `state_before`.
///
/// If it does not, the open write could as well come later or never. Skipping such orders keeps the search
/// from trying every subset of the open writes.
fn depends_on_open_write(next: &Operation, state_before: State) -> bool {
    match next.action {
        // This swap has no answer that could be wrong, but its effect depends on the state.
        Action::Swap { swapped: None, .. } => true,
        // Without the open write, the answer would be wrong.
        action => state_after(state_before, action).is_none(),
    }
}

/// Whether the operation never returned, so that it may take effect at any time after its call, or never.
fn is_open(operation: &Operation) -> bool {
    operation.returned_ns.is_none()
}

/// Whether the operation has returned and changes nothing: it is a get, or a swap that failed. If such a read
/// fits the current state, no later place in the order is better for it.
fn is_finished_read(operation: &Operation) -> bool {
    operation.returned_ns.is_some()
        && matches!(operation.action, Action::Get(_) | Action::Swap { swapped: Some(false), .. })
}

/// The call or the return of an operation, as a node of the list in [`Events`].
#[derive(Clone, Copy, Debug)]
struct Event {
    /// The index of the operation in the history.
    operation: usize,
    is_call: bool,
    /// The positions of this event's neighbours in the list.
    previous: usize,
    next: usize,
}

/// The position of the head of the list, which belongs to no operation.
const HEAD: usize = 0;

/// The positions of an operation's two events.
#[derive(Clone, Copy, Debug)]
struct Span {
    call_at: usize,
    return_at: usize,
}

/// The events of the operations that the search has not ordered yet, in order of time.
///
/// They form a circular linked list, from which an event can be removed, and put back, in one step.
#[derive(Debug)]
struct Events {
    /// The head, and then all events in order of time. An event keeps its position when it is unlinked.
    events: Vec<Event>,
    /// One span for each operation of the history.
    spans: Vec<Span>,
}

impl Events {
    fn of(operations: &[Operation]) -> Self {
        /// The order of the fields is the sort order. At equal times, calls come before returns, so
        /// operations that touch each other overlap.
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Moment {
            time_ns: u64,
            is_return: bool,
            operation: usize,
        }

        let mut moments = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            // An open operation gets a return after all others.
            let returned_ns = operation.returned_ns.unwrap_or(u64::MAX);
            moments.push(Moment { time_ns: operation.invoked_ns, is_return: false, operation: number });
            moments.push(Moment { time_ns: returned_ns, is_return: true, operation: number });
        }
        moments.sort_unstable();

        // Append the events after the head, each linked to its two neighbours.
        let mut events = vec![Event { operation: usize::MAX, is_call: true, previous: HEAD, next: HEAD }];
        let mut spans = vec![Span { call_at: HEAD, return_at: HEAD }; operations.len()];
        for Moment { is_return, operation, .. } in moments {
            let at = events.len();
            events.push(Event { operation, is_call: !is_return, previous: at - 1, next: at + 1 });
            if is_return {
                spans[operation].return_at = at;
            } else {
                spans[operation].call_at = at;
            }
        }

        // Close the circle.
        let last = events.len() - 1;
        events[HEAD].next = if last == HEAD { HEAD } else { 1 };
        events[last].next = HEAD;
        events[HEAD].previous = last;
        Self { events, spans }
    }

    /// The position of the first event; [`HEAD`] if the list is empty.
    fn first(&self) -> usize {
        self.events[HEAD].next
    }

    /// The position of the first call whose operation is wanted, among the calls before the first return.
    ///
    /// Without such a call, the position of the first return; [`HEAD`] if the list is empty.
    fn first_call(&self, is_wanted: impl Fn(usize) -> bool) -> usize {
        let mut at = self.first();
        while at != HEAD && self.events[at].is_call && !is_wanted(self.events[at].operation) {
            at = self.events[at].next;
        }
        at
    }

    /// The position of the first return; [`HEAD`] if the list is empty.
    fn first_return(&self) -> usize {
        self.first_call(|_| false)
    }

    /// Unlinks both events of `operation`. They keep their own links, which `put_back` relies on.
    fn take(&mut self, operation: usize) {
        let Span { call_at, return_at } = self.spans[operation];
        for at in [call_at, return_at] {
            let Event { previous, next, .. } = self.events[at];
            self.events[previous].next = next;
            self.events[next].previous = previous;
        }
    }

    /// Undoes the most recent `take`, which must have been of `operation`.
    fn put_back(&mut self, operation: usize) {
        let Span { call_at, return_at } = self.spans[operation];
        for at in [return_at, call_at] {
            let Event { previous, next, .. } = self.events[at];
            self.events[previous].next = at;
            self.events[next].previous = at;
        }
    }
}

/// A pseudorandom number for an operation. The exclusive or of several such numbers identifies the set of
/// operations.
fn zobrist_key(operation: usize) -> u128 {
    // The output function of SplitMix64 (G. Steele, D. Lea, C. Flood, 2014).
    let mix = |seed: u64| {
        let mut bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    };
    // Each operation has two seeds, one for each half of the result: 1 and 2, then 3 and 4, and so on.
    let number = 2 * u64::try_from(operation).expect("a history is shorter than that") + 1;
    u128::from(mix(number)) << 64 | u128::from(mix(number + 1))
}

/// An operation that the search has ordered, with what is needed to undo it.
#[derive(Clone, Copy, Debug)]
struct Choice {
    operation: usize,
    state_before: State,
}

/// A point of the search, as the cache remembers it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Configuration {
    /// The Zobrist hash of the set of operations that are ordered.
    ordered: u128,
    state: State,
    /// Whether the last operation is open.
    ends_open: bool,
    /// The value that the last operation has replaced, if that operation is open; otherwise `None`. This
    /// value limits what may follow: see [`depends_on_open_write`].
    replaced: State,
}

/// The state of the backtracking search: the order that is chosen so far, and the points already visited.
#[derive(Debug)]
struct Search<'a> {
    operations: &'a [Operation],
    /// The operations that are ordered so far.
    order: Vec<Choice>,
    /// The Zobrist hash of the set of operations in `order`.
    ordered: u128,
    /// The value of the key after the operations in `order`.
    state: State,
    visited: HashSet<Configuration>,
}

impl Search<'_> {
    /// Whether `operation` is a read whose answer is right in the current state.
    fn fits_as_read(&self, operation: usize) -> bool {
        let operation = &self.operations[operation];
        is_finished_read(operation) && state_after(self.state, operation.action).is_some()
    }

    /// Appends `operation` to the order, unless its answer would be wrong, the order is not worth trying, or
    /// the search has been at that point before. Returns whether it was appended.
    fn try_push(&mut self, operation: usize) -> bool {
        let candidate = &self.operations[operation];
        let Some(next_state) = state_after(self.state, candidate.action) else { return false };
        if is_open(candidate) && next_state == self.state {
            // An open operation that changes nothing could as well never happen.
            return false;
        }
        // After an open write, try only reads, and operations that need that write.
        if !is_finished_read(candidate)
            && let Some(last) = self.order.last()
            && is_open(&self.operations[last.operation])
            && !depends_on_open_write(candidate, last.state_before)
        {
            return false;
        }

        let ordered = self.ordered ^ zobrist_key(operation);
        let ends_open = is_open(candidate);
        let replaced = if ends_open { self.state } else { None };
        let is_new = self.visited.insert(Configuration { ordered, state: next_state, ends_open, replaced });
        if is_new {
            self.order.push(Choice { operation, state_before: self.state });
            self.ordered = ordered;
            self.state = next_state;
        }
        is_new
    }

    /// Takes the last operation off the order, and returns it.
    fn pop(&mut self) -> Option<usize> {
        let Choice { operation, state_before } = self.order.pop()?;
        self.state = state_before;
        self.ordered ^= zobrist_key(operation);
        Some(operation)
    }
}

/// Tries the operation of `call` for the next place in the order. Returns the position of the next event to
/// look at.
fn try_candidate(search: &mut Search<'_>, unordered: &mut Events, call: Event) -> usize {
    let is_appended = search.try_push(call.operation);
    if is_appended {
        unordered.take(call.operation);
        // For the place after it, a read that fits goes first. Without this rule, the search would try every
        // subset of the reads that wait for a paused node.
        let read_at = unordered.first_call(|next| search.fits_as_read(next));
        let has_fitting_read = unordered.events[read_at].is_call;
        if has_fitting_read { read_at } else { unordered.first() }
    } else if search.fits_as_read(call.operation) {
        // The read fits, so the cache has refused it: the search has failed after this read before. No other
        // candidate can do better. Skip to the first return, where the search backtracks.
        unordered.first_return()
    } else {
        call.next
    }
}

/// Takes the last operation off the order. Returns the position of the next event to look at, or `None` if
/// the order is empty.
fn backtrack(search: &mut Search<'_>, unordered: &mut Events) -> Option<usize> {
    let operation = search.pop()?;
    unordered.put_back(operation);
    if is_finished_read(&search.operations[operation]) {
        // No other candidate does better than a read that fitted, so backtrack further.
        return Some(unordered.first_return());
    }
    let call_at = unordered.spans[operation].call_at;
    Some(unordered.events[call_at].next)
}

/// Whether the history is linearizable, for a key that is absent at first.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    let mut unordered = Events::of(operations);
    let mut search =
        Search { operations, order: Vec::new(), ordered: 0, state: None, visited: HashSet::new() };
    // Each call before the first return is a candidate for the next place in the order. The loop tries them
    // from left to right, and backtracks when it reaches that return.
    let mut at = unordered.first();
    while at != HEAD {
        let event = unordered.events[at];
        if event.is_call {
            at = try_candidate(&mut search, &mut unordered, event);
        } else if is_open(&operations[event.operation]) {
            // The returns of open operations come last. So only open operations are left, and they need not
            // happen.
            return true;
        } else {
            // An operation has returned, and no operation that could precede it explains its answer. Try
            // another order.
            let Some(resume_at) = backtrack(&mut search, &mut unordered) else { return false };
            at = resume_at;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(action: Action, invoked_ns: u64, returned_ns: u64) -> Operation {
        Operation { action, invoked_ns, returned_ns: Some(returned_ns) }
    }

    fn open(action: Action, invoked_ns: u64) -> Operation {
        Operation { action, invoked_ns, returned_ns: None }
    }

    #[test]
    fn one_after_the_other_is_right_or_wrong() {
        let put = done(Action::Put(1), 0, 1);
        assert!(is_linearizable(&[]));
        assert!(is_linearizable(&[put, done(Action::Get(Some(1)), 2, 3)]));
        assert!(!is_linearizable(&[put, done(Action::Get(None), 2, 3)]));
        assert!(!is_linearizable(&[put, done(Action::Get(Some(2)), 2, 3)]));
        assert!(is_linearizable(&[put, done(Action::Delete, 2, 3), done(Action::Get(None), 4, 5)]));
    }

    #[test]
    fn what_overlaps_may_be_seen_or_not_but_not_seen_and_then_not() {
        let put = done(Action::Put(1), 0, 10);
        let seen = |value, from| done(Action::Get(value), from, from + 1);
        assert!(is_linearizable(&[put, seen(None, 2), seen(Some(1), 4)]));
        assert!(!is_linearizable(&[put, seen(Some(1), 2), seen(None, 4)]));
    }

    #[test]
    fn a_write_of_unknown_outcome_happens_late_or_never() {
        let put = open(Action::Put(1), 0);
        let seen = |value, from| done(Action::Get(value), from, from + 1);
        assert!(is_linearizable(&[put, seen(None, 2), seen(None, 900)]));
        assert!(is_linearizable(&[put, seen(None, 2), seen(Some(1), 900)]));
        assert!(!is_linearizable(&[put, seen(Some(1), 2), seen(None, 900)]));
        assert!(!is_linearizable(&[open(Action::Put(1), 5), seen(Some(1), 2)]));
    }

    /// A slow reference for `is_linearizable`, which tries every order of the `unordered` operations.
    fn has_order(state: State, unordered: &[Operation]) -> bool {
        let Some(first_return) = unordered.iter().filter_map(|operation| operation.returned_ns).min() else {
            // Only open operations are left.
            return true;
        };
        for (index, candidate) in unordered.iter().enumerate() {
            if candidate.invoked_ns > first_return {
                continue;
            }
            let Some(next_state) = state_after(state, candidate.action) else { continue };
            let others = [&unordered[..index], &unordered[index + 1..]].concat();
            if has_order(next_state, &others) {
                return true;
            }
        }
        false
    }

    #[test]
    fn random_histories_are_judged_as_by_trying_every_order() {
        // The Zobrist keys serve as random numbers.
        let mut numbers = (0..).map(zobrist_key);
        let mut verdict_counts = [0; 2];
        let mut below = |bound| u64::try_from(numbers.next().unwrap() % bound).unwrap();
        for _ in 0..10_000 {
            // Few values and a short span of time make operations collide and overlap often.
            let history: [Operation; 6] = std::array::from_fn(|_| {
                let invoked = below(12);
                let is_open = below(2) == 0;
                // Absent, 0, 1 or 2.
                let value = below(4).checked_sub(1);
                let action = match below(3) {
                    0 => value.map_or(Action::Delete, Action::Put),
                    1 if !is_open => Action::Get(value),
                    _ => Action::Swap {
                        expected: value,
                        new: below(3),
                        swapped: (!is_open).then(|| below(2) == 0),
                    },
                };
                if is_open { open(action, invoked) } else { done(action, invoked, invoked + below(5)) }
            });
            let verdict = is_linearizable(&history);
            assert_eq!(verdict, has_order(None, &history), "{history:?}");
            verdict_counts[usize::from(verdict)] += 1;
        }
        // Both verdicts must be common, or the comparison shows little.
        assert!(verdict_counts.iter().all(|count| *count > 2_000), "{verdict_counts:?}");
    }

    /// This ends only if the search does not try every subset of the open writes.
    #[test]
    fn a_stale_read_is_found_among_a_hundred_open_writes() {
        let mut history: Vec<_> = (10..110).map(|value| open(Action::Put(value), 0)).collect();
        history.extend([
            done(Action::Put(1), 1, 2),
            done(Action::Put(2), 3, 4),
            done(Action::Get(Some(1)), 5, 6),
        ]);
        assert!(!is_linearizable(&history));
    }

    /// This ends only if the search does not try every subset of the reads.
    #[test]
    fn a_stale_read_is_found_among_a_hundred_waiting_reads() {
        let mut history: Vec<_> = (0..100).map(|from| done(Action::Get(None), from, 900)).collect();
        history.extend([done(Action::Put(1), 200, 201), done(Action::Delete, 202, 203)]);
        assert!(is_linearizable(&history));
        history.push(done(Action::Get(Some(1)), 204, 205));
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn of_two_swaps_of_one_value_one_wins() {
        let swap = |new, swapped, from, to| {
            done(Action::Swap { expected: Some(1), new, swapped: Some(swapped) }, from, to)
        };
        let put = done(Action::Put(1), 0, 1);
        assert!(is_linearizable(&[put, swap(2, true, 2, 9), swap(3, false, 3, 8)]));
        assert!(!is_linearizable(&[put, swap(2, true, 2, 9), swap(3, true, 3, 8)]));
        assert!(!is_linearizable(&[put, swap(2, false, 2, 9)]));
        let unknown = open(Action::Swap { expected: Some(1), new: 2, swapped: None }, 2);
        assert!(is_linearizable(&[put, unknown, swap(3, false, 4, 8)]));
        assert!(is_linearizable(&[put, unknown, swap(3, true, 4, 8)]));
    }

    /// Minimal examples of the typical faults of such stores.
    #[test]
    fn known_bad_histories_are_found_out() {
        let put = |value, from, to| done(Action::Put(value), from, to);
        let get = |value, from, to| done(Action::Get(value), from, to);
        let swap = |expected, new, swapped, from, to| {
            done(Action::Swap { expected, new, swapped: Some(swapped) }, from, to)
        };
        let bad: [(&str, Vec<Operation>); 8] = [
            ("a lost write", vec![put(1, 0, 1), put(2, 2, 3), get(Some(1), 4, 5)]),
            (
                "a read from a leader that was replaced",
                vec![put(1, 0, 9), get(Some(1), 2, 3), get(None, 4, 5)],
            ),
            ("a read of a write that was not made yet", vec![get(Some(1), 0, 1), put(1, 2, 3)]),
            (
                "a retry that was applied twice",
                vec![put(1, 0, 1), put(2, 2, 3), get(Some(2), 4, 5), get(Some(1), 6, 7)],
            ),
            ("two winners", vec![swap(None, 1, true, 0, 9), swap(None, 2, true, 0, 9)]),
            ("a winner who changed nothing", vec![swap(None, 1, true, 0, 1), get(None, 2, 3)]),
            ("a loser who should have won", vec![put(1, 0, 1), swap(Some(1), 2, false, 2, 3)]),
            (
                "a deleted key that comes back",
                vec![put(1, 0, 1), done(Action::Delete, 2, 3), get(None, 4, 5), get(Some(1), 6, 7)],
            ),
        ];
        for (what, operations) in bad {
            assert!(!is_linearizable(&operations), "{what}");
        }
    }

    /// The search finds the right order only after backtracking over many writes.
    #[test]
    fn a_stale_read_among_many_concurrent_writes_is_found() {
        let mut operations: Vec<Operation> =
            (0..100).map(|number| done(Action::Put(number), 10 * number, 10 * number + 25)).collect();
        // The put of 40 runs from 400 to 425, so this read is right.
        operations.push(done(Action::Get(Some(40)), 420, 421));
        assert!(is_linearizable(&operations));
        // The value 30 was overwritten long before this read.
        operations.push(done(Action::Get(Some(30)), 600, 601));
        assert!(!is_linearizable(&operations));
    }

    /// A cache that stored the whole set of operations with each step would need far more memory for this
    /// history.
    #[test]
    fn a_long_history_is_checked_in_little_memory() {
        let mut operations: Vec<Operation> =
            (0..70_000).map(|number| done(Action::Put(number), 10 * number, 10 * number + 25)).collect();
        operations.push(open(Action::Put(u64::MAX), 5));
        assert!(is_linearizable(&operations));
        operations.push(done(Action::Get(Some(30)), 600_000, 600_001));
        assert!(!is_linearizable(&operations));
    }
}
