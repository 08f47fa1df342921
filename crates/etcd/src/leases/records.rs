//! The leases and their keys, in a separate namespace.
//!
//! | key | value |
//! | --- | --- |
//! | `l` and an id | the granted seconds; then a space and the prefix of the granting token, if it has one |
//! | `a`, an id and a key | empty: the key was written with the lease |
//! | `k` and a key | the id of the lease |
//! | `n` | the node that is the lessor |
//!
//! Invariant: an attachment counts only if the commit that wrote it also wrote the key. So a later write
//! without a lease detaches the key, through any interface. A stale attachment never counts again.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{At, Batch, Consistency, Expect, KeyRange, Keyspace, Lookup, Result, Scan, View};

/// The namespace in which a store keeps etcd's leases.
pub const NAMESPACE: &str = "etcd-leases";
pub(super) const LEASES: &str = "l";
pub(super) const LISTINGS: &str = "a";
pub(super) const LESSOR: &[u8] = b"n";
/// The bytes of a letter and an id, with which the key of a lease or of a listing begins.
const ID_END: usize = 9;
/// Each key counts this many bytes more against the limit of a listing.
const KEY_OVERHEAD: usize = 32;

/// The value of a lease's record.
pub(super) struct Granted {
    pub(super) seconds: u64,
    /// Only tokens that cover this prefix find the lease.
    pub(super) prefix: Bytes,
}

impl Granted {
    pub(super) fn encode(&self) -> Vec<u8> {
        let separator: &[u8] = if self.prefix.is_empty() { b"" } else { b" " };
        [self.seconds.to_string().as_bytes(), separator, &self.prefix].concat()
    }

    /// A record that is no number stands for a lease that expires at once.
    pub(super) fn decode(value: &Bytes) -> Self {
        let mut parts = value.splitn(2, |byte| *byte == b' ');
        let seconds = parts.next().and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let prefix = value.slice_ref(parts.next().unwrap_or_default());
        Self { seconds: seconds.unwrap_or(0).min(SECONDS_MAX), prefix }
    }
}

/// The longest lease, as in etcd.
pub(super) const SECONDS_MAX: u64 = 9_000_000_000;

/// The key of a lease's record.
pub(super) fn record(id: i64) -> Bytes {
    [LEASES.as_bytes(), &id.to_be_bytes()].concat().into()
}

/// The key of the record that names a key's lease.
pub(crate) fn attachment_key(key: &[u8]) -> Bytes {
    [b"k", key].concat().into()
}

/// The key of the record that lists a key under its lease.
pub(super) fn listing(id: i64, key: &[u8]) -> Bytes {
    [LISTINGS.as_bytes(), &id.to_be_bytes()[..], key].concat().into()
}

/// Decodes the id of a lease or a node.
pub(crate) fn id(value: &[u8]) -> Option<i64> {
    value.try_into().ok().map(i64::from_be_bytes)
}

/// Attaches a key to a lease in the batch that writes the key.
pub(super) fn attach(batch: &mut Batch, key: &[u8], id: i64) {
    batch.in_namespace(NAMESPACE).when(record(id), Expect::Present);
    batch.put(attachment_key(key), id.to_be_bytes()).put(listing(id, key), "");
}

/// The current state of the namespace; `None` before the first lease.
pub(super) async fn present(keys: &dyn Keyspace, consistency: Consistency) -> Result<Option<Arc<dyn View>>> {
    keys.view(At::Now(consistency)).await?.namespace(NAMESPACE).await
}

/// The commit that wrote a key.
pub(super) async fn written(view: &dyn View, key: &[u8]) -> Result<Option<u64>> {
    Ok(view.info(Lookup::Key(key)).await?.map(|info| info.sequence))
}

/// The first `limit` keys in `range` that have a lease in this view of the main keyspace.
///
/// A plain put of such a key ends its lease, so a program that copies entries leaves them out.
///
/// # Errors
///
/// Fails if the view cannot read the keys or the records of the leases.
pub async fn leased_keys(keys: &dyn View, range: &KeyRange, limit: usize) -> Result<HashSet<Bytes>> {
    let mut leased = HashSet::new();
    let Some(leases) = keys.namespace(NAMESPACE).await? else { return Ok(leased) };
    let mut rows = leases.scan(Scan::keys(KeyRange::prefix(attachment_key(b""))));
    while leased.len() < limit
        && let Some(row) = rows.try_next().await?
    {
        let key = row.key.slice(1..);
        if range.holds(&key) && written(keys, &key).await? == written(&*leases, &row.key).await? {
            leased.insert(key);
        }
    }
    Ok(leased)
}

/// A key that was written with a lease.
pub(super) struct Attachment {
    pub(super) key: Bytes,
    pub(super) listing: Bytes,
    /// The commit that attached it.
    pub(super) sequence: u64,
    /// False if the key was deleted since, or written with another lease or none.
    pub(super) is_held: bool,
}

/// The first attachments in a range of listings, and whether they are all.
pub(super) async fn attachments(
    leases: &dyn View,
    listings: KeyRange,
    bytes_max: usize,
) -> Result<(Vec<Attachment>, bool)> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let keys = leases.namespace("").await?.expect("every store has a main keyspace");
    let mut rows = leases.scan(Scan::keys(listings));
    while let Some(row) = rows.try_next().await? {
        let key = row.key.slice(row.key.len().min(ID_END)..);
        bytes += key.len() + KEY_OVERHEAD;
        if bytes > bytes_max {
            return Ok((found, false));
        }
        let Some(sequence) = written(leases, &row.key).await? else { continue };
        let is_held = written(&*keys, &key).await? == Some(sequence);
        found.push(Attachment { key, listing: row.key, sequence, is_held });
        tokio::task::coop::consume_budget().await;
    }
    Ok((found, true))
}

/// The ids in the records with this first letter, each once.
pub(super) async fn ids(leases: &dyn View, letter: &str) -> Result<Vec<i64>> {
    let mut ids = Vec::new();
    let mut range = KeyRange::prefix(letter);
    while let Some(row) = leases.scan(Scan { limit: 1, ..Scan::keys(range.clone()) }).try_next().await? {
        ids.extend(row.key.get(1..ID_END).and_then(id));
        // Skip the other records with this id.
        let Bound::Excluded(next) = KeyRange::prefix(&row.key[..row.key.len().min(ID_END)]).end else {
            break;
        };
        range.start = Bound::Included(next);
        tokio::task::coop::consume_budget().await;
    }
    Ok(ids)
}
