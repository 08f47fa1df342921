//! The simple methods of a remote keyspace, for any [`Caller`], and the conversions of their arguments to
//! messages.
//!
//! The client's implementation of `Keyspace` forwards to these functions, and the server uses some of them
//! too. Most of them make one call through [`Keys`], and convert the reply to the type of the keyspace.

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
        // This has no end yet, which means no upper bound.
        let from_start = Self { start: start.clone(), start_exclusive, ..Self::default() };
        match range.end {
            Bound::Included(end) => Self { end, end_inclusive: true, ..from_start },
            // No key is less than the empty key. But in a message an empty end means no upper bound, so
            // another empty range is sent: the keys above `start`, up to `start`.
            Bound::Excluded(end) if end.is_empty() => {
                Self { start_exclusive: true, end: start, end_inclusive: true, ..from_start }
            }
            Bound::Excluded(end) => Self { end, ..from_start },
            // If `start` has only bytes 0xff, all keys from `start` on have it as their prefix. A token that
            // is limited to this prefix may list the range only in the form of a prefix.
            Bound::Unbounded => {
                let is_prefix = !start.is_empty() && start.iter().all(|byte| *byte == u8::MAX);
                Self { prefix: is_prefix && !start_exclusive, ..from_start }
            }
        }
    }
}

/// The capabilities of a cluster, for a handle with these limits. A server that keeps its store in a bucket
/// reads no older commits, and makes no estimates.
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
    // A store without commits can be read at the sequence 0.
    let view_of_empty_store = (extent.sequence == 0).then_some(0);
    Ok(Status {
        sequence: extent.sequence,
        oldest_commit: extent.oldest_batch,
        oldest_view: extent.oldest_readable.or(view_of_empty_store),
        entries: extent.live_keys,
    })
}

/// Whether the namespace `name` exists.
pub async fn has_namespace(caller: impl Caller, name: &str, consistency: Consistency) -> Result<bool> {
    if name.is_empty() {
        return Ok(true);
    }
    // A get of zero keys fails if the namespace is missing. Any token that covers a part of the namespace may
    // make this call.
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

/// [`Keyspace::namespaces`](pentad_keyspace::Keyspace::namespaces): the names of the namespaces.
pub async fn namespaces(caller: impl Caller, consistency: Consistency) -> Result<Namespaces> {
    let wire::NamespacesResponse { names, fault, .. } =
        Keys::new(caller).reading(consistency.into()).namespaces().await?;
    Ok(Namespaces { names, fault })
}

/// [`Keyspace::members`](pentad_keyspace::Keyspace::members): the nodes of the cluster, and its leader.
pub async fn members(caller: impl Caller) -> Result<Members> {
    let members = crate::Members::of(&caller).await?;
    Ok(Members { nodes: members.nodes(), leader: members.leader_id() })
}
