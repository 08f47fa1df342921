//! The methods of a keyspace that take one call, for every [`Caller`], and the conversions of their arguments.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::{Capabilities, Consistency, KeyRange, Members, Namespaces, Result, Status};

use crate::caller::{Caller, InterfaceLimits};
use crate::keys::Keys;
use crate::wire::{self, Bounds, FailureKind};

impl From<Consistency> for wire::Consistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Linearizable => Self::Linearizable,
            Consistency::Lease => Self::Lease,
            Consistency::Eventual => Self::Eventual,
        }
    }
}

impl From<KeyRange> for Bounds {
    fn from(range: KeyRange) -> Self {
        let (start, start_exclusive) = match range.start {
            Bound::Included(key) => (key, false),
            Bound::Excluded(key) => (key, true),
            Bound::Unbounded => (Bytes::new(), false),
        };
        let from = Self { start: start.clone(), start_exclusive, ..Self::default() };
        match range.end {
            Bound::Included(end) => Self { end, end_inclusive: true, ..from },
            // An empty end means no bound on the wire, so another range without keys takes its place.
            Bound::Excluded(end) if end.is_empty() => {
                Self { start_exclusive: true, end: start, end_inclusive: true, ..from }
            }
            Bound::Excluded(end) => Self { end, ..from },
            // A token with a prefix may list this range only in the form of a prefix.
            Bound::Unbounded => {
                let is_prefix = !start.is_empty() && start.iter().all(|byte| *byte == u8::MAX);
                Self { prefix: is_prefix && !start_exclusive, ..from }
            }
        }
    }
}

/// The capabilities of a cluster, for a handle with these limits.
pub fn capabilities(limits: InterfaceLimits, serves_bucket: bool) -> Capabilities {
    let InterfaceLimits { key_bytes_max, kv_value_bytes_max, kv_keys_max } = limits;
    let kv_value_bytes_max = kv_value_bytes_max as u64;
    Capabilities {
        key_bytes_max,
        kv_value_bytes_max,
        kv_keys_max,
        history: !serves_bucket,
        estimates: !serves_bucket,
    }
}

/// [`Keyspace::status`](pentad_keyspace::Keyspace::status) of the namespace `name`.
pub async fn status(caller: impl Caller, name: &str, consistency: Consistency) -> Result<Status> {
    let extent = Keys::new(caller).reading(consistency.into()).in_namespace(name).extent().await?;
    Ok(Status {
        sequence: extent.sequence,
        oldest_commit: extent.oldest_batch,
        oldest_view: extent.oldest_readable.or((extent.sequence == 0).then_some(0)),
        entries: extent.live_keys,
    })
}

/// Whether the namespace `name` exists.
pub async fn has_namespace(caller: impl Caller, name: &str, consistency: Consistency) -> Result<bool> {
    if name.is_empty() {
        return Ok(true);
    }
    // Every token that covers a part of the namespace may read no key of it.
    match Keys::new(caller).reading(consistency.into()).in_namespace(name).get_many(Vec::new()).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.kind() == FailureKind::KeyNotFound => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}

/// Creates the namespace `name`, unless it exists.
pub async fn ensure_namespace(caller: impl Caller, name: &str) -> Result<()> {
    if !has_namespace(&caller, name, Consistency::Linearizable).await? {
        Keys::new(&caller).make_namespace(name).await?;
    }
    Ok(())
}

/// [`Keyspace::namespaces`](pentad_keyspace::Keyspace::namespaces).
pub async fn namespaces(caller: impl Caller, consistency: Consistency) -> Result<Namespaces> {
    let wire::NamespacesResponse { names, fault, .. } =
        Keys::new(caller).reading(consistency.into()).namespaces().await?;
    Ok(Namespaces { names, fault })
}

/// [`Keyspace::members`](pentad_keyspace::Keyspace::members).
pub async fn members(caller: impl Caller) -> Result<Members> {
    let members = crate::Members::of(&caller).await?;
    Ok(Members { nodes: members.nodes(), leader: members.leader_id() })
}
