//! Checks that the history of one key is linearizable: its operations can be ordered so that the order agrees
//! with real time and every answer is right.
//!
//! The search is the algorithm of J. Wing and C. Gong ("Testing and Verifying Concurrent Objects", 1993),
//! with G. Lowe's cache of configurations ("Testing for Linearizability", 2016). Keys are independent, so
//! each is checked on its own.
//!
//! The cache stores a set of operations as the exclusive or of one random 128-bit number per operation (A.
//! Zobrist, "A New Hashing Method", 1970). So memory grows with the steps of the search, not with steps times
//! the length of the history. A collision, should one ever occur, can make a correct history look wrong, but
//! never a wrong one correct.

use std::collections::HashSet;

use super::{Action, Operation, Value};

/// The value after the operation; `None` if its answer would be wrong in this state.
fn step(state: Option<Value>, action: Action) -> Option<Option<Value>> {
    match action {
        Action::Put(value) => Some(Some(value)),
        Action::Delete => Some(None),
        Action::Get(read) => (read == state).then_some(state),
        Action::Swap { expected, new, swapped } => {
            let hits = expected == state;
            swapped.is_none_or(|swapped| swapped == hits).then_some(if hits { Some(new) } else { state })
        }
    }
}

/// Whether `next` needs the open write that has just replaced the value `before`.
///
/// Otherwise that write could as well come later or never. Skipping such orders keeps the search from trying
/// every subset of the open writes.
fn depends_on_change(next: &Operation, before: Option<Value>) -> bool {
    match next.action {
        Action::Swap { swapped: None, .. } => true,
        action => step(before, action).is_none(),
    }
}

/// Whether the operation never returned, so that it may take effect at any time after its call, or never.
fn is_open(operation: &Operation) -> bool {
    operation.returned_ns.is_none()
}

/// Whether the operation has returned and changes nothing. If it fits now, no later position is better.
fn is_read(operation: &Operation) -> bool {
    operation.returned_ns.is_some()
        && matches!(operation.action, Action::Get(_) | Action::Swap { swapped: Some(false), .. })
}

/// The call or the return of an operation, as a node of the list in [`Events`].
#[derive(Clone, Copy, Debug)]
struct Event {
    /// The position of the operation in the history.
    operation: usize,
    is_call: bool,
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
            let returned_ns = operation.returned_ns.unwrap_or(u64::MAX);
            moments.push(Moment { time_ns: operation.invoked_ns, is_return: false, operation: number });
            moments.push(Moment { time_ns: returned_ns, is_return: true, operation: number });
        }
        moments.sort_unstable();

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
    let number = 2 * u64::try_from(operation).expect("a history is shorter than that") + 1;
    u128::from(mix(number)) << 64 | u128::from(mix(number + 1))
}

/// An operation that the search has ordered, with what is needed to undo it.
#[derive(Clone, Copy, Debug)]
struct Choice {
    operation: usize,
    state_before: Option<Value>,
}

/// A point of the search, as the cache remembers it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Configuration {
    /// The Zobrist hash of the set of operations that are ordered.
    ordered: u128,
    state: Option<Value>,
    /// Whether the last operation is open.
    ends_open: bool,
    /// The value that the last operation has replaced, if that operation is open; otherwise `None`. This
    /// value limits what may follow: see [`depends_on_change`].
    replaced: Option<Value>,
}

/// The state of the backtracking search: the order that is chosen so far, and the points already visited.
#[derive(Debug)]
struct Search<'a> {
    operations: &'a [Operation],
    order: Vec<Choice>,
    /// The Zobrist hash of the set of operations in `order`.
    ordered: u128,
    /// The value of the key after the operations in `order`.
    state: Option<Value>,
    visited: HashSet<Configuration>,
}

impl Search<'_> {
    /// Whether `operation` is a read whose answer is right in the current state.
    fn fits_as_read(&self, operation: usize) -> bool {
        let operation = &self.operations[operation];
        is_read(operation) && step(self.state, operation.action).is_some()
    }

    /// Appends `operation` to the order, unless its answer would be wrong, the order is not worth trying, or
    /// the search has been at that point before. Returns whether it was appended.
    fn try_push(&mut self, operation: usize) -> bool {
        let candidate = &self.operations[operation];
        let Some(next_state) = step(self.state, candidate.action) else { return false };
        if is_open(candidate) && next_state == self.state {
            // An open operation that changes nothing could as well never happen.
            return false;
        }
        if !is_read(candidate)
            && let Some(last) = self.order.last()
            && is_open(&self.operations[last.operation])
            && !depends_on_change(candidate, last.state_before)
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

/// Whether the history is linearizable, for a key that is absent at first.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    let mut list = Events::of(operations);
    let mut search =
        Search { operations, order: Vec::new(), ordered: 0, state: None, visited: HashSet::new() };
    // Each call before the first return is a candidate for the next place in the order. The loop tries them
    // from left to right, and backtracks when it reaches that return.
    let mut at = list.first();
    while at != HEAD {
        let event = list.events[at];
        let operation = event.operation;
        if event.is_call {
            if search.try_push(operation) {
                list.take(operation);
                // A read that fits goes first. Without this rule, the search would try every subset of the
                // reads that wait for a paused node.
                let read = list.first_call(|next| search.fits_as_read(next));
                at = if list.events[read].is_call { read } else { list.first() };
            } else if search.fits_as_read(operation) {
                // The search has failed after this read before.
                at = list.first_return();
            } else {
                at = event.next;
            }
        } else if is_open(&operations[operation]) {
            // Only open operations are left, and they need not happen.
            return true;
        } else {
            // An operation has returned, and no operation that could precede it explains its answer. Try
            // another order.
            let Some(last) = search.pop() else { return false };
            list.put_back(last);
            let after_its_call = list.events[list.spans[last].call_at].next;
            // No other candidate does better than a read that fitted, so after a read backtrack further.
            at = if is_read(&operations[last]) { list.first_return() } else { after_its_call };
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

    /// Tries every order.
    fn has_order(state: Option<Value>, left: &[Operation]) -> bool {
        let Some(first_return) = left.iter().filter_map(|operation| operation.returned_ns).min() else {
            return true;
        };
        (0..left.len()).filter(|&at| left[at].invoked_ns <= first_return).any(|at| {
            step(state, left[at].action)
                .is_some_and(|next| has_order(next, &[&left[..at], &left[at + 1..]].concat()))
        })
    }

    #[test]
    fn random_histories_are_judged_as_by_trying_every_order() {
        let mut numbers = (0..).map(zobrist_key);
        let mut verdicts = [0; 2];
        let mut below = |bound| u64::try_from(numbers.next().unwrap() % bound).unwrap();
        for _ in 0..10_000 {
            let history: [Operation; 6] = std::array::from_fn(|_| {
                let invoked = below(12);
                let is_open = below(2) == 0;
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
            verdicts[usize::from(verdict)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 2_000), "{verdicts:?}");
    }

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
        operations.push(done(Action::Get(Some(40)), 420, 421));
        assert!(is_linearizable(&operations));
        operations.push(done(Action::Get(Some(30)), 600, 601));
        assert!(!is_linearizable(&operations));
    }

    /// The cache once stored the whole history with each step, so checking a run of an hour ran out of
    /// memory.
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
