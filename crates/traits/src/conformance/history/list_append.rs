//! Checks that transactions over several lists are strictly serializable: they could have run one after the
//! other, in an order that agrees with real time.
//!
//! The workload is that of Elle (K. Kingsbury and P. Alvaro, 2020). Transactions read whole lists and append
//! unique values, so every read shows the order of all earlier appends to its list. A test records its
//! transactions in a history, and [`check_list_append`] takes these steps:
//!
//! 1. It takes the position of each appended value from the longest read of its list.
//! 2. It leaves out the transactions whose outcome is unknown and whose values nobody has read.
//! 3. It builds a graph of which transactions must precede which, from those positions and from real time.
//! 4. It looks for a cycle in the graph. Without a cycle, a serial order exists.
//!
//! Time and memory grow with the square of the number of transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Value;

/// A transaction that reads whole lists, and then appends to lists. Lists have numbers and are empty at first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The number of each list that the transaction read, with the list's contents before its own appends.
    pub reads: Vec<(u64, Vec<Value>)>,
    /// The number of each list that the transaction appended to, with the value. A list occurs at most once,
    /// and no other transaction appends the same value to that list.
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
    /// These transactions, given by their indexes in the history, form a cycle. Each must follow the next
    /// one, and the last must follow the first.
    Cycle(Vec<usize>),
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged(list) => write!(f, "two reads of list {list} disagree about its order"),
            Self::Unwritten(list, value) => write!(f, "list {list} holds {value}, which nobody has appended"),
            Self::Duplicate(list, value) => write!(f, "list {list} holds {value} twice"),
            Self::Cycle(indexes) => write!(f, "the transactions {indexes:?} depend on each other in a cycle"),
        }
    }
}

impl std::error::Error for Anomaly {}

/// The position of a value in its list, by the list's number and the value. Only values that some transaction
/// has read have a position.
type Positions = BTreeMap<(u64, Value), usize>;

/// Checks a history. End it with a read of all lists, so that it shows lost appends.
///
/// # Errors
///
/// The first anomaly.
pub fn check_list_append(history: &[Transaction]) -> Result<(), Anomaly> {
    let positions = positions_of_values(history)?;
    let committed: Vec<usize> =
        (0..history.len()).filter(|&index| is_committed(&history[index], &positions)).collect();

    let mut predecessors = BTreeMap::new();
    for &second in &committed {
        let precedes_second = |first: &usize| must_precede(&history[*first], &history[second], &positions);
        predecessors.insert(second, Vec::from_iter(committed.iter().copied().filter(precedes_second)));
    }

    match find_cycle(predecessors) {
        Some(cycle) => Err(Anomaly::Cycle(cycle)),
        None => Ok(()),
    }
}

/// Finds the position of each value that was read. Fails if a list has a value twice, or a value that no
/// transaction has appended.
fn positions_of_values(history: &[Transaction]) -> Result<Positions, Anomaly> {
    let longest_reads = longest_reads(history)?;
    let appended: BTreeSet<_> = history.iter().flat_map(|transaction| &transaction.appends).collect();
    let mut positions = Positions::new();
    for (list, values) in longest_reads {
        for (position, &value) in values.iter().enumerate() {
            if !appended.contains(&(list, value)) {
                return Err(Anomaly::Unwritten(list, value));
            }
            let earlier_position = positions.insert((list, value), position);
            if earlier_position.is_some() {
                return Err(Anomaly::Duplicate(list, value));
            }
        }
    }
    Ok(positions)
}

/// The longest read of each list. Lists only grow, so every other read must be a prefix of it.
fn longest_reads(history: &[Transaction]) -> Result<BTreeMap<u64, &[Value]>, Anomaly> {
    let mut longest_by_list: BTreeMap<u64, &[Value]> = BTreeMap::new();
    for (list, values) in history.iter().flat_map(|transaction| &transaction.reads) {
        let longest = longest_by_list.entry(*list).or_default();
        if values.starts_with(longest) {
            *longest = values;
        } else if !longest.starts_with(values) {
            return Err(Anomaly::Diverged(*list));
        }
    }
    Ok(longest_by_list)
}

/// Whether the transaction is known to have committed: it has returned, or one of its values was read.
fn is_committed(transaction: &Transaction, positions: &Positions) -> bool {
    transaction.returned_ns.is_some()
        || transaction.appends.iter().any(|append| positions.contains_key(append))
}

/// The position of `value` in `list`. A value that nobody has read comes after all values that were read.
fn position_of(list: u64, value: Value, positions: &Positions) -> usize {
    positions.get(&(list, value)).copied().unwrap_or(usize::MAX)
}

/// Whether `first` must come before `second` in every serial order. This is an edge of the graph.
fn must_precede(first: &Transaction, second: &Transaction, positions: &Positions) -> bool {
    let has_returned_earlier = first.returned_ns.is_some_and(|returned| returned < second.invoked_ns);
    if has_returned_earlier {
        return true;
    }
    if first.appends.iter().any(|&(list, value)| follows_append(second, list, value, positions)) {
        return true;
    }
    // A transaction's reads always lack its own appends, and that is no dependency.
    if std::ptr::eq(first, second) {
        return false;
    }
    first.reads.iter().any(|(list, values)| follows_read(second, *list, values.len(), positions))
}

/// Whether `transaction` has read `value` in `list`, or has appended to the list after that value.
fn follows_append(transaction: &Transaction, list: u64, value: Value, positions: &Positions) -> bool {
    let position = position_of(list, value, positions);
    let has_read_value =
        transaction.reads.iter().any(|(read_list, values)| *read_list == list && position < values.len());
    has_read_value || positions_appended(transaction, list, positions).any(|appended| appended > position)
}

/// Whether `transaction` has appended a value to `list` that a read of `read_length` values lacks.
fn follows_read(transaction: &Transaction, list: u64, read_length: usize, positions: &Positions) -> bool {
    positions_appended(transaction, list, positions).any(|appended| appended >= read_length)
}

/// The positions of the values that `transaction` has appended to `list`.
fn positions_appended(
    transaction: &Transaction,
    list: u64,
    positions: &Positions,
) -> impl Iterator<Item = usize> {
    let appends = transaction.appends.iter().filter(move |(appended_list, _)| *appended_list == list);
    appends.map(move |&(_, value)| position_of(list, value, positions))
}

/// Finds a cycle by depth-first search. `edges` maps each node to the nodes that it points to.
///
/// The search uses the graph up. It removes each edge that it follows, and each node that leads into no
/// cycle.
fn find_cycle(mut edges: BTreeMap<usize, Vec<usize>>) -> Option<Vec<usize>> {
    let mut path = Vec::new();
    loop {
        let Some(&current) = path.last() else {
            // Start at any remaining node. If none remains, the graph has no cycle.
            path.push(*edges.keys().next()?);
            continue;
        };
        let Some(next) = edges.get_mut(&current).and_then(Vec::pop) else {
            // No edge of this node has led into a cycle.
            edges.remove(&current);
            path.pop();
            continue;
        };
        if !edges.contains_key(&next) {
            continue;
        }
        match path.iter().position(|&node| node == next) {
            Some(cycle_start) => return Some(path.split_off(cycle_start)),
            None => path.push(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transaction that is called and returns at `time`, so transactions with the same `time` overlap.
    /// `reads` has pairs of a list and its contents, and `appends` pairs of a list and a value.
    fn at(time: u64, reads: &[(u64, &[Value])], appends: &[(u64, Value)]) -> Transaction {
        let reads = reads.iter().map(|(list, values)| (*list, values.to_vec())).collect();
        Transaction { reads, appends: appends.to_vec(), invoked_ns: time, returned_ns: Some(time) }
    }

    #[test]
    fn a_transaction_of_unknown_outcome_takes_place_later_or_never_but_not_by_half() {
        // The first transaction appends 1 to the lists 0 and 1, and never returns. The second still finds
        // list 0 empty. The third differs from case to case.
        let unknown = Transaction { returned_ns: None, ..at(0, &[(0, &[])], &[(0, 1), (1, 1)]) };
        let check_with = |third| check_list_append(&[unknown.clone(), at(1, &[(0, &[])], &[]), third]);

        let sees_neither_append = at(2, &[(0, &[])], &[(0, 2)]);
        assert_eq!(check_with(sees_neither_append), Ok(()));
        let sees_both_appends = at(2, &[(0, &[1]), (1, &[1])], &[(0, 2)]);
        assert_eq!(check_with(sees_both_appends), Ok(()));
        let sees_one_append = at(2, &[(0, &[1]), (1, &[])], &[]);
        assert_eq!(check_with(sees_one_append), Err(Anomaly::Cycle(vec![0, 2])));
    }

    #[test]
    fn the_known_anomalies_are_cycles() {
        let append_to_both = |value| at(0, &[], &[(0, value), (1, value)]);
        for (name, history) in [
            (
                "dirty write",
                vec![append_to_both(1), append_to_both(2), at(1, &[(0, &[1, 2]), (1, &[2, 1])], &[])],
            ),
            ("circular reads", vec![at(0, &[(1, &[2])], &[(0, 1)]), at(0, &[(0, &[1])], &[(1, 2)])]),
            ("lost update", vec![at(0, &[(0, &[])], &[(0, 1)]), at(0, &[(0, &[])], &[(0, 2)])]),
            ("write skew", vec![at(0, &[(1, &[])], &[(0, 1)]), at(0, &[(0, &[])], &[(1, 2)])]),
            ("stale read", vec![append_to_both(1), at(1, &[(0, &[])], &[])]),
            ("read of the future", vec![at(0, &[(0, &[1])], &[(0, 1)])]),
        ] {
            std::assert_matches!(check_list_append(&history), Err(Anomaly::Cycle(_)), "{name}");
        }
    }

    #[test]
    fn impossible_lists_are_named() {
        // List 7 gets the value 1. One read finds `[1]`, and another finds `values`.
        let reading = |values| {
            check_list_append(&[at(0, &[], &[(7, 1)]), at(1, &[(7, &[1])], &[]), at(1, &[(7, values)], &[])])
        };
        assert_eq!(reading(&[2]), Err(Anomaly::Diverged(7)));
        assert_eq!(reading(&[1, 2]), Err(Anomaly::Unwritten(7, 2)));
        assert_eq!(reading(&[1, 1]), Err(Anomaly::Duplicate(7, 1)));
    }
}
