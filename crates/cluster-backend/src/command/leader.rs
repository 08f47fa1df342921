//! Prepares a write on the leader, so that all replicas apply it alike.
//!
//! A client gives an expiry as a time on the wall clock (`AtNs`), or as a duration (`AfterNs`). Replicas
//! compare deadlines with store time, which may differ from the wall clock by an offset. Before it proposes a
//! write, the leader calls these functions in order:
//!
//! 1. `convert_deadlines` converts each `AtNs` to store time.
//! 2. `fix_times` turns each `AfterNs` into an `AtNs` in store time. It comes second, so that its results are
//!    not converted again.
//! 3. `may_delete_many` decides whether an ordinary write needs the command `LargeWrite`, because its ranges
//!    may delete more keys than the replicas allow in a plain `Write`.
//!
//! Invariant: only the leader reads a clock or estimates a range, before it proposes the write. Replicas
//! follow the command.

use pentad_engine::{BATCH_OPERATIONS_MAX, Store, Timestamp};
use pentad_protocol::wire::Write;
use pentad_protocol::wire::expiry::When;
use pentad_protocol::wire::operation::Kind;
use pentad_server::reads::range_of;

/// Converts every `AtNs` in `write` from the wall clock to store time. It reads no clock, and all replicas
/// have the same offset. So replicas may call this too, for a write that was uploaded in parts which the
/// leader has not read.
pub(crate) fn convert_deadlines(write: &mut Write, store: &Store) {
    for when in expiries(write) {
        if let When::AtNs(at) = when {
            *at = store.to_store_time(Timestamp(*at)).0;
        }
    }
}

/// Replaces every `AfterNs` in `write` by a deadline, counted from the store time `now_ns`. The sum
/// saturates.
pub(crate) fn fix_times(write: &mut Write, now_ns: u64) {
    for when in expiries(write) {
        if let When::AfterNs(after) = *when {
            *when = When::AtNs(now_ns.saturating_add(after));
        }
    }
}

/// The expiries of all operations in `write` that have one.
fn expiries(write: &mut Write) -> impl Iterator<Item = &mut When> {
    write.operations.iter_mut().filter_map(|operation| {
        let expiry = match &mut operation.kind {
            Some(Kind::Put(put)) => &mut put.expiry,
            Some(Kind::PutStaged(put)) => &mut put.expiry,
            Some(Kind::SetExpiry(set)) => &mut set.expiry,
            Some(Kind::CheckedIncrement(increment)) => &mut increment.expiry,
            _ => return None,
        };
        expiry.as_mut()?.when.as_mut()
    })
}

/// A write counts as large from this number of keys on. This is half of the limit of a plain `Write`, because
/// more keys may appear before the write is applied.
const LARGE_WRITE_KEYS_MIN: u64 = BATCH_OPERATIONS_MAX as u64 / 2;

/// Whether `write` may delete too many keys for an ordinary command. A range that cannot be estimated does
/// not count: either it is invalid and the write will be refused, or it is empty.
pub(crate) fn may_delete_many(store: &Store, write: &Write) -> bool {
    if !write.kinds().any(|kind| matches!(kind, Kind::DeleteRange(_))) {
        return false;
    }
    // `Within` selects the namespace for the operations after it. `None` is a namespace that was not found.
    let mut keyspace = Some(store.own_keyspace());
    let mut deleted_keys = 0;
    for operation in &write.operations {
        match &operation.kind {
            Some(Kind::Within(namespace)) => keyspace = find_keyspace(store, &namespace.name),
            Some(Kind::DeleteRange(range)) => {
                let bounds = range_of(range.bounds.as_ref()).ok();
                let snapshot = keyspace.as_ref().and_then(|keyspace| keyspace.snapshot().ok());
                if let (Some(bounds), Some(snapshot)) = (bounds, snapshot)
                    && let Ok(keys) = snapshot.estimate_keys(bounds)
                {
                    deleted_keys += keys;
                }
            }
            _ => {}
        }
    }
    deleted_keys >= LARGE_WRITE_KEYS_MIN
}

/// The namespace `name`, or the main keyspace for the empty name; `None` if the lookup finds nothing or
/// fails.
fn find_keyspace(store: &Store, name: &str) -> Option<Store> {
    if name.is_empty() {
        return Some(store.own_keyspace());
    }
    store.find_namespace(name).ok().flatten()
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::{Expiry, Operation, Put, SetExpiry};

    use super::*;

    #[test]
    fn f18_no_expiry_that_counts_from_a_clock_is_left() {
        let after = |ns| Some(Expiry { when: Some(When::AfterNs(ns)) });
        let at = |ns| Some(Expiry { when: Some(When::AtNs(ns)) });
        // A write of a put and a change of expiry, with the given expiries.
        let write = |put, set| Write {
            operations: vec![
                Operation { kind: Some(Kind::Put(Put { expiry: put, ..Default::default() })) },
                Operation { kind: Some(Kind::SetExpiry(SetExpiry { expiry: set, ..Default::default() })) },
            ],
            ..Default::default()
        };

        // Durations count from the time 100, and the sum saturates.
        let mut fixed = write(after(5), after(u64::MAX));
        fix_times(&mut fixed, 100);
        assert_eq!(fixed, write(at(105), at(u64::MAX)));

        // A deadline stays, and so does a missing expiry.
        let mut fixed = write(at(7), None);
        fix_times(&mut fixed, 100);
        assert_eq!(fixed, write(at(7), None));
    }
}
