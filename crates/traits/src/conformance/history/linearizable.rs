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

/// Whether the operation has returned and changes nothing. If it fits now, no later position is better.
fn is_read(operation: &Operation) -> bool {
    operation.returned_ns.is_some()
        && matches!(operation.action, Action::Get(_) | Action::Swap { swapped: Some(false), .. })
}

/// The call or the return of an operation, in order of time.
#[derive(Clone, Copy, Debug)]
struct Event {
    operation: usize,
    is_call: bool,
    before: usize,
    after: usize,
}

/// The remaining events, in a linked list from which an event can be removed, and put back, in one step.
/// Event 0 is the head.
#[derive(Debug)]
struct Events {
    events: Vec<Event>,
    /// The positions of call and return of each operation.
    places: Vec<(usize, usize)>,
}

impl Events {
    fn of(operations: &[Operation]) -> Self {
        // At equal times, calls come before returns, so operations that touch each other overlap.
        let mut times: Vec<(u64, bool, usize)> = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            times.push((operation.invoked_ns, false, number));
            times.push((operation.returned_ns.unwrap_or(u64::MAX), true, number));
        }
        times.sort_unstable();
        let mut events = vec![Event { operation: usize::MAX, is_call: true, before: 0, after: 0 }];
        let mut places = vec![(0, 0); operations.len()];
        for (_, is_return, operation) in times {
            let at = events.len();
            events.push(Event { operation, is_call: !is_return, before: at - 1, after: at + 1 });
            if is_return { places[operation].1 = at } else { places[operation].0 = at }
        }
        let last = events.len() - 1;
        events[0].after = if last == 0 { 0 } else { 1 };
        events[last].after = 0;
        events[0].before = last;
        Self { events, places }
    }

    /// The first call that can come next and is wanted. Without one, the first return; 0 if none is left.
    fn first_call(&self, is_wanted: impl Fn(usize) -> bool) -> usize {
        let mut at = self.events[0].after;
        while at != 0 && self.events[at].is_call && !is_wanted(self.events[at].operation) {
            at = self.events[at].after;
        }
        at
    }

    fn take(&mut self, operation: usize) {
        let (call, end) = self.places[operation];
        for at in [call, end] {
            let Event { before, after, .. } = self.events[at];
            self.events[before].after = after;
            self.events[after].before = before;
        }
    }

    fn put_back(&mut self, operation: usize) {
        let (call, end) = self.places[operation];
        for at in [end, call] {
            let Event { before, after, .. } = self.events[at];
            self.events[before].after = at;
            self.events[after].before = at;
        }
    }
}

/// A pseudorandom number for an operation. The exclusive or of several such numbers identifies the set of
/// operations.
fn name_of(operation: usize) -> u128 {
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

/// Whether the history is linearizable, for a key that is absent at first.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    let mut list = Events::of(operations);
    let mut taken = 0_u128;
    let mut tried: HashSet<_> = HashSet::new();
    let mut state = None;
    let mut steps: Vec<(usize, Option<Value>)> = Vec::new();
    // Without this rule, the search would try every subset of the reads that wait for a paused node.
    let fits_as_read =
        |at: usize, state| is_read(&operations[at]) && step(state, operations[at].action).is_some();
    let mut at = list.events[0].after;
    while at != 0 {
        let event = list.events[at];
        let operation = event.operation;
        if event.is_call {
            let this = &operations[operation];
            let after_open = steps.last().filter(|(last, _)| operations[*last].returned_ns.is_none());
            let is_open = this.returned_ns.is_none();
            let next = step(state, this.action)
                .filter(|next| !(is_open && *next == state))
                .filter(|_| {
                    is_read(this) || after_open.is_none_or(|(_, before)| depends_on_change(this, *before))
                })
                .filter(|next| tried.insert((taken ^ name_of(operation), *next, is_open.then_some(state))));
            if let Some(next) = next {
                taken ^= name_of(operation);
                steps.push((operation, state));
                state = next;
                list.take(operation);
                let read = list.first_call(|next| fits_as_read(next, state));
                at = if list.events[read].is_call { read } else { list.events[0].after };
            } else if fits_as_read(operation, state) {
                // The search has failed after this read before.
                at = list.first_call(|_| false);
            } else {
                at = event.after;
            }
        } else if operations[operation].returned_ns.is_none() {
            // Only open operations are left, and they need not happen.
            return true;
        } else {
            // An operation has returned, and no operation that could precede it explains its answer. Try
            // another order.
            let Some((last, before)) = steps.pop() else { return false };
            state = before;
            taken ^= name_of(last);
            list.put_back(last);
            let behind = list.events[list.places[last].0].after;
            at = if is_read(&operations[last]) { list.first_call(|_| false) } else { behind };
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
        let (mut numbers, mut verdicts) = ((0..).map(name_of), [0; 2]);
        let mut below = |bound| u64::try_from(numbers.next().unwrap() % bound).unwrap();
        for _ in 0..10_000 {
            let history: [Operation; 6] = std::array::from_fn(|_| {
                let (invoked, is_open, value) = (below(12), below(2) == 0, below(4).checked_sub(1));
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
