//! Prepares a write on the leader: gives its deadlines in store time, and detects ranges that may delete more
//! keys than older nodes can handle.
//!
//! Invariant: only the leader reads a clock or estimates a range, before it proposes the write. Replicas
//! follow the command.

use pentad_engine::{BATCH_OPERATIONS_MAX, Store, Timestamp};
use pentad_protocol::wire::complete::Write;
use pentad_protocol::wire::complete::expiry::When;
use pentad_protocol::wire::complete::operation::Kind;
use pentad_server::reads::range_of;

/// Converts every `at_ns` in `write` from the wall clock to store time. It reads no clock, because all replicas
/// have the same permanent offset.
pub(crate) fn convert_deadlines(write: &mut Write, store: &Store) {
    for when in expiries(write) {
        if let When::AtNs(at) = when {
            *at = store.to_store_time(Timestamp(*at)).0;
        }
    }
}

/// Replaces every `after_ns` in `write` by a store time, counted from `now_ns`; saturates.
pub(crate) fn fix_times(write: &mut Write, now_ns: u64) {
    for when in expiries(write) {
        if let When::AfterNs(after) = *when {
            *when = When::AtNs(now_ns.saturating_add(after));
        }
    }
}

fn expiries(write: &mut Write) -> impl Iterator<Item = &mut When> {
    write.operations.iter_mut().filter_map(|operation| {
        let expiry = match &mut operation.kind {
            Some(Kind::Put(put)) => &mut put.expiry,
            Some(Kind::PutStaged(put)) => &mut put.expiry,
            Some(Kind::SetExpiry(set)) => &mut set.expiry,
            _ => return None,
        };
        expiry.as_mut()?.when.as_mut()
    })
}

/// A write counts as large from this number of keys on. This is half of the limit of older nodes, because
/// more keys may appear before the write is applied.
const LARGE_WRITE_KEYS_MIN: u64 = BATCH_OPERATIONS_MAX as u64 / 2;

/// Whether `write` may delete too many keys for an ordinary command. A range that cannot be estimated does
/// not count: either it is invalid and the write will be refused, or it is empty.
pub(crate) fn may_delete_many(store: &Store, write: &Write) -> bool {
    if !write.kinds().any(|kind| matches!(kind, Kind::DeleteRange(_))) {
        return false;
    }
    let mut keyspace = Some(store.own_keyspace());
    let mut keys = 0;
    for operation in &write.operations {
        match &operation.kind {
            Some(Kind::Within(namespace)) if namespace.name.is_empty() => {
                keyspace = Some(store.own_keyspace())
            }
            Some(Kind::Within(namespace)) => keyspace = store.find_namespace(&namespace.name).ok().flatten(),
            Some(Kind::DeleteRange(range)) => {
                let bounds = range_of(range.bounds.as_ref()).ok();
                let snapshot = keyspace.as_ref().and_then(|keyspace| keyspace.snapshot().ok());
                let estimate =
                    bounds.zip(snapshot).and_then(|(bounds, snapshot)| snapshot.estimate(bounds).ok());
                keys += estimate.map_or(0, |estimate| estimate.keys);
            }
            _ => {}
        }
    }
    keys >= LARGE_WRITE_KEYS_MIN
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::complete::{Expiry, Operation, Put, SetExpiry};

    use super::*;

    #[test]
    fn f18_no_expiry_that_counts_from_a_clock_is_left() {
        let after = |ns| Some(Expiry { when: Some(When::AfterNs(ns)) });
        let at = |ns| Some(Expiry { when: Some(When::AtNs(ns)) });
        let write = |put, set| Write {
            operations: vec![
                Operation { kind: Some(Kind::Put(Put { expiry: put, ..Default::default() })) },
                Operation { kind: Some(Kind::SetExpiry(SetExpiry { expiry: set, ..Default::default() })) },
            ],
            ..Default::default()
        };
        let mut fixed = write(after(5), after(u64::MAX));
        fix_times(&mut fixed, 100);
        assert_eq!(fixed, write(at(105), at(u64::MAX)));

        let mut fixed = write(at(7), None);
        fix_times(&mut fixed, 100);
        assert_eq!(fixed, write(at(7), None));
    }
}
