//! The methods of a remote keyspace that take one call, and the conversions of their arguments to messages.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::limits::clip_key;
use pentad_keyspace::{Capabilities, Consistency, KeyRange, Members, Namespaces};
use pentad_traits::NodeMeta;

use crate::limits::InterfaceLimits;
use crate::transport::Transport;
use crate::wire::{self, Bounds, Failure, call, operation, reply, within_request::Kind as Read};

impl From<Consistency> for wire::Consistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Linearizable => Self::Linearizable,
            Consistency::Lease => Self::Lease,
            Consistency::Eventual => Self::Eventual,
        }
    }
}

impl Bounds {
    /// Every key.
    pub fn all() -> Self {
        Self::default()
    }

    /// Every key that starts with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self { start: searched_key(prefix.as_ref()), prefix: true, ..Self::default() }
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

impl From<wire::MembersResponse> for Members {
    fn from(response: wire::MembersResponse) -> Self {
        let node = |wire::Member { id, address, role, status, .. }| NodeMeta { id, address, role, status };
        Self { nodes: response.members.into_iter().map(node).collect(), leader: response.leader_id }
    }
}

/// Copies the key of a read for a message. A key that is longer than any stored key is cut.
fn searched_key(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(clip_key(key))
}

/// The reads of one namespace whose reply is a single message. Each sees the latest commit.
#[derive(Debug)]
pub struct Reads<'a, T> {
    /// Carries the calls.
    pub transport: &'a T,
    /// Empty for the main keyspace.
    pub namespace: &'a str,
    /// How recent the state has to be.
    pub consistency: Consistency,
}

impl<T: Transport> Reads<'_, T> {
    /// The value of `key`.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let key = searched_key(key);
        let request = wire::GetRequest { key, consistency: self.wire_consistency(), at_sequence: None };
        match self.ask(Read::Get(request)).await? {
            reply::Kind::Get(answer) => Ok(answer.value),
            _ => Err(Failure::wrong_reply()),
        }
    }

    /// The values of `keys` in their order, from one view.
    pub async fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Failure> {
        let request = wire::GetMultiRequest {
            keys: keys.iter().map(|key| searched_key(key)).collect(),
            consistency: self.wire_consistency(),
            at_sequence: None,
        };
        let reply::Kind::GetMulti(answer) = self.ask(Read::GetMulti(request)).await? else {
            return Err(Failure::wrong_reply());
        };
        if answer.values.len() != keys.len() {
            let text = format!("the reply has {} values for {} keys", answer.values.len(), keys.len());
            return Err(Failure::malformed(text));
        }
        Ok(answer.values.into_iter().map(|value| value.value).collect())
    }

    /// The number of keys, and the range of retained commits.
    pub async fn extent(&self) -> Result<wire::ExtentResponse, Failure> {
        let request = wire::ExtentRequest { consistency: self.wire_consistency() };
        match self.ask(Read::Extent(request)).await? {
            reply::Kind::Extent(answer) => Ok(answer),
            _ => Err(Failure::wrong_reply()),
        }
    }

    /// The pairs that the commit `sequence` has put, in their order; `None` if it is not retained.
    pub async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, Failure> {
        let request = wire::BatchRequest { sequence, consistency: self.wire_consistency() };
        let reply::Kind::Batch(answer) = self.ask(Read::Batch(request)).await? else {
            return Err(Failure::wrong_reply());
        };
        let pairs = answer.pairs.into_iter().map(|row| (row.key, row.value));
        Ok(answer.found.then(|| pairs.collect()))
    }

    /// Whether the namespace exists.
    pub async fn has_namespace(&self) -> Result<bool, Failure> {
        if self.namespace.is_empty() {
            return Ok(true);
        }
        // A get of zero keys fails if the namespace is missing. Any token that covers a part of the namespace
        // may make this call.
        match self.get_many(&[]).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.kind() == wire::FailureKind::KeyNotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// The names of all namespaces of the store.
    pub async fn namespaces(&self) -> Result<Namespaces, Failure> {
        let request = wire::NamespacesRequest { consistency: self.wire_consistency() };
        match self.transport.call(call::Kind::Namespaces(request)).await? {
            reply::Kind::Namespaces(answer) => Ok(Namespaces { names: answer.names, fault: answer.fault }),
            _ => Err(Failure::wrong_reply()),
        }
    }

    fn wire_consistency(&self) -> i32 {
        wire::Consistency::from(self.consistency).into()
    }

    fn ask(&self, read: Read) -> impl Future<Output = Result<reply::Kind, Failure>> {
        let kind = match read {
            // The main keyspace has shorter messages of its own.
            Read::Get(request) if self.namespace.is_empty() => call::Kind::Get(request),
            Read::GetMulti(request) if self.namespace.is_empty() => call::Kind::GetMulti(request),
            Read::Extent(request) if self.namespace.is_empty() => call::Kind::Extent(request),
            Read::Batch(request) if self.namespace.is_empty() => call::Kind::Batch(request),
            read => {
                let namespace = self.namespace.to_owned();
                call::Kind::Within(wire::WithinRequest { namespace, kind: Some(read) })
            }
        };
        self.transport.call(kind)
    }
}

/// Creates the namespace `name`, unless it exists.
pub async fn make_namespace(transport: &impl Transport, name: &str) -> Result<(), Failure> {
    let make = operation::Kind::MakeNamespace(wire::Namespace { name: name.to_owned() });
    let write = wire::Write { operations: vec![make.into()], ..wire::Write::default() };
    match transport.call(write.into()).await? {
        reply::Kind::Write(_) => Ok(()),
        _ => Err(Failure::wrong_reply_to_write()),
    }
}

/// Drops the commits before `before` from the batch log on all nodes, and returns their number.
pub async fn prune(transport: &impl Transport, before: u64) -> Result<u64, Failure> {
    let request = wire::PruneBatchesRequest { prune: Some(wire::PruneBatches { before }), request: None };
    match transport.call(call::Kind::PruneBatches(request)).await? {
        reply::Kind::PruneBatches(answer) => Ok(answer.dropped),
        _ => Err(Failure::wrong_reply_to_write()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use pentad_keyspace::wait;

    use super::*;

    /// Records its last call, and answers every call as if it were a get.
    #[derive(Default)]
    struct OnlyGets(Mutex<Option<call::Kind>>);

    impl Transport for OnlyGets {
        async fn call(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
            *self.0.lock().unwrap() = Some(kind);
            Ok(reply::Kind::Get(wire::GetResponse::default()))
        }
    }

    #[test]
    fn f19_a_write_that_is_answered_with_something_else_is_of_unknown_outcome() {
        let transport = OnlyGets::default();
        assert!(wait(make_namespace(&transport, "orders")).unwrap_err().outcome_unknown);
        assert!(wait(prune(&transport, 1)).unwrap_err().outcome_unknown);
        let reads = Reads { transport: &transport, namespace: "", consistency: Consistency::Lease };
        assert!(!wait(reads.extent()).unwrap_err().outcome_unknown, "a read changes nothing");
    }

    #[test]
    fn a_read_names_its_namespace_and_keeps_its_consistency() {
        let transport = OnlyGets::default();
        let reads = Reads { transport: &transport, namespace: "orders", consistency: Consistency::Eventual };
        wait(reads.get(b"k")).unwrap();
        let sent = transport.0.into_inner().unwrap().unwrap();
        assert_eq!(sent.consistency(), wire::Consistency::Eventual);
        std::assert_matches!(sent, call::Kind::Within(within) if within.namespace == "orders");
    }
}
