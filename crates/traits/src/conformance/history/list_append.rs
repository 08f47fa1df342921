//! Checks that transactions over several lists are strictly serializable.
//!
//! The workload is the one of Elle (K. Kingsbury and P. Alvaro, 2020): transactions only append unique values,
//! so every read shows the order of all earlier appends to its list. These orders and real time make a graph
//! of the transactions, which must have no cycle. Time and memory grow with the square of their number.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Value;

/// A transaction that reads whole lists, and then appends to lists. Lists have numbers and are empty at first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Each list that it read, with the contents before its own appends.
    pub reads: Vec<(u64, Vec<Value>)>,
    /// Each list that it appended to, once, with a value that nobody else appends to that list.
    pub appends: Vec<(u64, Value)>,
    /// The time of the call.
    pub invoked_ns: u64,
    /// The time of the return; `None` if the outcome is unknown. Leave out transactions that were refused.
    pub returned_ns: Option<u64>,
}

/// The reason why a history is not strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anomaly {
    /// Of two reads of this list, neither is a prefix of the other.
    Diverged(u64),
    /// This list holds this value, which was refused or never sent.
    Unwritten(u64, Value),
    /// This list holds this value twice.
    Duplicate(u64, Value),
    /// Each of the transactions at these positions must follow the next one, and the last must follow the
    /// first.
    Cycle(Vec<usize>),
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged(list) => write!(f, "two reads of list {list} disagree about its order"),
            Self::Unwritten(list, value) => write!(f, "list {list} holds {value}, which nobody has appended"),
            Self::Duplicate(list, value) => write!(f, "list {list} holds {value} twice"),
            Self::Cycle(places) => write!(f, "the transactions {places:?} depend on each other in a cycle"),
        }
    }
}

impl std::error::Error for Anomaly {}

/// Checks a history. End it with a read of all lists, so that it shows lost appends.
///
/// # Errors
///
/// The first anomaly.
pub fn check_list_append(history: &[Transaction]) -> Result<(), Anomaly> {
    let orders = orders(history)?;
    // An append that nobody has read comes after all others.
    let position = |list, value| orders.get(&(list, value)).copied().unwrap_or(usize::MAX);
    let is_committed = |transaction: &Transaction| {
        transaction.returned_ns.is_some()
            || transaction.appends.iter().any(|append| orders.contains_key(append))
    };
    // The edges of the graph: whether `first` must come before `second` in every serial order.
    let precedes = |first: &Transaction, second: &Transaction| {
        // For an append of `first`: `second` has read the value, or has appended after it.
        let second_follows = |&(list, value): &(u64, Value)| {
            let at = position(list, value);
            second.reads.iter().any(|(read, values)| *read == list && at < values.len())
                || second.appends.iter().any(|&(other, later)| other == list && at < position(list, later))
        };
        // For a read of `first`: it lacks a value that `second` has appended to the list.
        let misses_second = |(read, values): &(u64, Vec<Value>)| {
            second.appends.iter().any(|&(list, value)| list == *read && position(list, value) >= values.len())
        };
        let returned_earlier = first.returned_ns.is_some_and(|returned| returned < second.invoked_ns);
        // A transaction's reads always lack its own appends.
        let is_other = !std::ptr::eq(first, second);
        returned_earlier
            || first.appends.iter().any(second_follows)
            || (is_other && first.reads.iter().any(misses_second))
    };
    let committed: Vec<usize> = (0..history.len()).filter(|&at| is_committed(&history[at])).collect();
    let predecessors = |second: usize| {
        committed.iter().copied().filter(|&first| precedes(&history[first], &history[second])).collect()
    };
    let edges = committed.iter().map(|&at| (at, predecessors(at))).collect();
    match cycle(edges) {
        Some(cycle) => Err(Anomaly::Cycle(cycle)),
        None => Ok(()),
    }
}

/// The position of each append that was read.
fn orders(history: &[Transaction]) -> Result<BTreeMap<(u64, Value), usize>, Anomaly> {
    let mut longest: BTreeMap<u64, &[Value]> = BTreeMap::new();
    for (list, values) in history.iter().flat_map(|transaction| &transaction.reads) {
        let known = longest.entry(*list).or_default();
        if values.starts_with(known) {
            *known = values;
        } else if !known.starts_with(values) {
            return Err(Anomaly::Diverged(*list));
        }
    }
    let appended: BTreeSet<_> = history.iter().flat_map(|transaction| &transaction.appends).collect();
    let mut orders = BTreeMap::new();
    for (list, values) in longest {
        for (position, &value) in values.iter().enumerate() {
            if !appended.contains(&(list, value)) {
                return Err(Anomaly::Unwritten(list, value));
            }
            if orders.insert((list, value), position).is_some() {
                return Err(Anomaly::Duplicate(list, value));
            }
        }
    }
    Ok(orders)
}

/// Finds a cycle by depth-first search. Nodes leave the graph when they are known to lead into none.
fn cycle(mut edges: BTreeMap<usize, Vec<usize>>) -> Option<Vec<usize>> {
    let mut path = Vec::new();
    loop {
        let Some(&last) = path.last() else {
            path.push(*edges.keys().next()?);
            continue;
        };
        match edges.get_mut(&last).and_then(Vec::pop) {
            Some(next) if !edges.contains_key(&next) => {}
            Some(next) => match path.iter().position(|&node| node == next) {
                Some(start) => return Some(path.split_off(start)),
                None => path.push(next),
            },
            None => {
                edges.remove(&last);
                path.pop();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transactions with the same `time` overlap.
    fn at(time: u64, reads: &[(u64, &[Value])], appends: &[(u64, Value)]) -> Transaction {
        let reads = reads.iter().map(|(list, values)| (*list, values.to_vec())).collect();
        Transaction { reads, appends: appends.to_vec(), invoked_ns: time, returned_ns: Some(time) }
    }

    #[test]
    fn a_transaction_of_unknown_outcome_takes_place_later_or_never_but_not_by_half() {
        let open = Transaction { returned_ns: None, ..at(0, &[(0, &[])], &[(0, 1), (1, 1)]) };
        let then = |last| check_list_append(&[open.clone(), at(1, &[(0, &[])], &[]), last]);
        assert_eq!(then(at(2, &[(0, &[])], &[(0, 2)])), Ok(()));
        assert_eq!(then(at(2, &[(0, &[1]), (1, &[1])], &[(0, 2)])), Ok(()));
        assert_eq!(then(at(2, &[(0, &[1]), (1, &[])], &[])), Err(Anomaly::Cycle(vec![0, 2])));
    }

    #[test]
    fn the_known_anomalies_are_cycles() {
        let both = |value| at(0, &[], &[(0, value), (1, value)]);
        for (name, history) in [
            ("dirty write", vec![both(1), both(2), at(1, &[(0, &[1, 2]), (1, &[2, 1])], &[])]),
            ("circular reads", vec![at(0, &[(1, &[2])], &[(0, 1)]), at(0, &[(0, &[1])], &[(1, 2)])]),
            ("lost update", vec![at(0, &[(0, &[])], &[(0, 1)]), at(0, &[(0, &[])], &[(0, 2)])]),
            ("write skew", vec![at(0, &[(1, &[])], &[(0, 1)]), at(0, &[(0, &[])], &[(1, 2)])]),
            ("stale read", vec![both(1), at(1, &[(0, &[])], &[])]),
            ("read of the future", vec![at(0, &[(0, &[1])], &[(0, 1)])]),
        ] {
            assert!(matches!(check_list_append(&history), Err(Anomaly::Cycle(_))), "{name}");
        }
    }

    #[test]
    fn impossible_lists_are_named() {
        let reading = |values| {
            check_list_append(&[at(0, &[], &[(7, 1)]), at(1, &[(7, &[1])], &[]), at(1, &[(7, values)], &[])])
        };
        assert_eq!(reading(&[2]), Err(Anomaly::Diverged(7)));
        assert_eq!(reading(&[1, 2]), Err(Anomaly::Unwritten(7, 2)));
        assert_eq!(reading(&[1, 1]), Err(Anomaly::Duplicate(7, 1)));
    }
}
