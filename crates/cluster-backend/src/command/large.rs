//! Detects writes whose ranges may delete more keys than older nodes can handle.
//!
//! Invariant: only the leader decides this, before it proposes the write. Replicas follow the kind of the
//! command.

use pentad_client::wire::complete::{Write, operation::Kind};
use pentad_engine::{BATCH_OPERATIONS_MAX, Store};

use crate::requests::engine_bounds;

/// A write counts as large from this number of keys on. This is half of the limit of older nodes, because
/// more keys may appear before the write is applied.
const MANY: u64 = BATCH_OPERATIONS_MAX as u64 / 2;

/// Whether `write` may delete too many keys for an ordinary command. A range that cannot be estimated does
/// not count: either it is invalid and the write will be refused, or it is empty.
pub(crate) fn may_delete_many(store: &Store, write: &Write) -> bool {
    let mut keyspace = Some(store.own_keyspace());
    let mut keys = 0;
    for operation in &write.operations {
        match &operation.kind {
            Some(Kind::Within(namespace)) if namespace.name.is_empty() => {
                keyspace = Some(store.own_keyspace())
            }
            Some(Kind::Within(namespace)) => keyspace = store.find_namespace(&namespace.name).ok().flatten(),
            Some(Kind::DeleteRange(range)) => {
                let bounds = engine_bounds(range.bounds.as_ref()).ok();
                let snapshot = keyspace.as_ref().and_then(|keyspace| keyspace.snapshot().ok());
                let held = bounds.zip(snapshot).and_then(|(bounds, snapshot)| snapshot.estimate(bounds).ok());
                keys += held.map_or(0, |held| held.keys);
            }
            _ => {}
        }
    }
    keys >= MANY
}
