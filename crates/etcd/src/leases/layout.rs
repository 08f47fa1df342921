//! The stored entries of leases and of their keys. The other files of the Lease service read and write leases
//! through these functions.
//!
//! The entries live in a namespace of their own. The first byte of a key says which kind of entry it is. An
//! id takes 8 bytes, big-endian.
//!
//! | entry | key | value |
//! | --- | --- | --- |
//! | lease | `l`, the id | the seconds in decimal; a space and the granting token's prefix, if it has one |
//! | listing | `a`, the id, a key | empty |
//! | attachment key | `k`, a key | the id of the key's lease |
//! | lessor | `n` | the id of the node that keeps the deadlines |
//!
//! A put with a lease *attaches* its key to the lease. The same commit writes two entries for this
//! attachment: the listing finds the keys of a lease, and the attachment key finds the lease of a key.
//!
//! Invariant: an attachment is *current* only while the key and the attachment were last written by the same
//! commit. So a later write without a lease detaches the key, through any interface. The attachment is then
//! *stale*, and never becomes current again.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{At, Batch, Consistency, Expect, KeyRange, Keyspace, Lookup, Result, Scan, View};

/// The namespace in which a store keeps etcd's leases.
pub const NAMESPACE: &str = "etcd-leases";
/// The prefix of the entries of leases.
pub(super) const LEASES: &str = "l";
pub(super) const LISTINGS: &str = "a";
/// The key of the entry that names the lessor.
pub(super) const LESSOR: &[u8] = b"n";
/// The key of a lease or of a listing begins with one letter and the 8 bytes of an id, which end here.
const ID_END: usize = 9;
/// `attachments` counts this many bytes for each key, in addition to the length of the key.
const KEY_OVERHEAD: usize = 32;
/// The longest lease, as in etcd.
pub(super) const SECONDS_MAX: u64 = 9_000_000_000;

/// The value of a lease's entry.
pub(super) struct Grant {
    /// The time to live that the lease gets at its grant and at each renewal.
    pub(super) seconds: u64,
    /// The prefix of the granting token. Only tokens that cover all keys with this prefix find the lease.
    pub(super) prefix: Bytes,
}

impl Grant {
    pub(super) fn encode(&self) -> Vec<u8> {
        let separator: &[u8] = if self.prefix.is_empty() { b"" } else { b" " };
        [self.seconds.to_string().as_bytes(), separator, &self.prefix].concat()
    }

    /// A value that does not begin with a number decodes to 0 seconds, so its lease expires at once.
    pub(super) fn decode(value: &Bytes) -> Self {
        let mut parts = value.splitn(2, |byte| *byte == b' ');
        let seconds = parts.next().and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let prefix = value.slice_ref(parts.next().unwrap_or_default());
        Self { seconds: seconds.unwrap_or(0).min(SECONDS_MAX), prefix }
    }
}

/// The key of a lease's entry.
pub(super) fn lease_key(id: i64) -> Bytes {
    [LEASES.as_bytes(), &id.to_be_bytes()].concat().into()
}

/// The key of the entry that names a key's lease.
pub(crate) fn attachment_key(key: &[u8]) -> Bytes {
    [b"k", key].concat().into()
}

/// The key of the entry that lists a key under its lease.
pub(super) fn listing_key(id: i64, key: &[u8]) -> Bytes {
    [LISTINGS.as_bytes(), &id.to_be_bytes()[..], key].concat().into()
}

/// Decodes the id of a lease or a node.
pub(crate) fn id(value: &[u8]) -> Option<i64> {
    value.try_into().ok().map(i64::from_be_bytes)
}

/// Attaches `key` to the lease `id`, in the batch that writes the key. The batch then applies only if the
/// lease still exists. This leaves the namespace of the leases selected in the batch.
pub(super) fn attach(batch: &mut Batch, key: &[u8], id: i64) {
    batch.in_namespace(NAMESPACE).when(lease_key(id), Expect::Present);
    batch.put(attachment_key(key), id.to_be_bytes()).put(listing_key(id, key), "");
}

/// A view of the namespace of the leases; `None` before the first grant has created the namespace.
pub(super) async fn current_view(
    keys: &dyn Keyspace,
    consistency: Consistency,
) -> Result<Option<Arc<dyn View>>> {
    keys.view(At::Now(consistency)).await?.namespace(NAMESPACE).await
}

/// The version of a key, which is the sequence of the commit that last wrote it; `None` if the key is absent.
pub(super) async fn version_of(view: &dyn View, key: &[u8]) -> Result<Option<u64>> {
    Ok(view.info(Lookup::Key(key)).await?.map(|info| info.sequence))
}

/// The first `limit` keys in `range` that have a lease in this view of the main keyspace.
///
/// A plain put of such a key ends its lease, so a program that copies entries leaves them out.
///
/// # Errors
///
/// Fails if the view cannot read the keys or the entries of the leases.
pub async fn leased_keys(keys: &dyn View, range: &KeyRange, limit: usize) -> Result<HashSet<Bytes>> {
    let mut leased = HashSet::new();
    let Some(leases) = keys.namespace(NAMESPACE).await? else { return Ok(leased) };
    // A token for a prefix may read only the attachments of its own keys.
    let all = KeyRange::prefix(attachment_key(b""));
    let attached = |bound: &Bound<Bytes>, edge| match bound {
        Bound::Unbounded => edge,
        bound => bound.as_ref().map(|key| attachment_key(key)),
    };
    let attachments =
        KeyRange { start: attached(&range.start, all.start), end: attached(&range.end, all.end) };
    let mut rows = leases.scan(Scan::keys(attachments));
    while leased.len() < limit
        && let Some(row) = rows.try_next().await?
    {
        // Drop the letter `k`.
        let key = row.key.slice(1..);
        let is_current = version_of(keys, &key).await? == version_of(&*leases, &row.key).await?;
        if is_current {
            leased.insert(key);
        }
    }
    Ok(leased)
}

/// A key that was written with a lease.
pub(super) struct Attachment {
    /// The key in the main keyspace.
    pub(super) key: Bytes,
    /// The key of the listing, in the namespace of the leases.
    pub(super) listing: Bytes,
    /// The commit that attached the key.
    pub(super) sequence: u64,
    /// False if the key was deleted since, or written with another lease or none.
    pub(super) is_current: bool,
}

pub(super) struct Attachments {
    pub(super) found: Vec<Attachment>,
    /// False if the limit has stopped the scan before the end of its range.
    pub(super) is_complete: bool,
}

/// Reads the attachments in a range of listings, in order, until their keys would exceed `bytes_max`.
pub(super) async fn attachments(
    leases: &dyn View,
    listings: KeyRange,
    bytes_max: usize,
) -> Result<Attachments> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let keys = leases.namespace("").await?.expect("every store has a main keyspace");
    let mut rows = leases.scan(Scan::keys(listings));
    while let Some(row) = rows.try_next().await? {
        let key = row.key.slice(row.key.len().min(ID_END)..);
        bytes += key.len() + KEY_OVERHEAD;
        if bytes > bytes_max {
            return Ok(Attachments { found, is_complete: false });
        }
        let Some(sequence) = version_of(leases, &row.key).await? else { continue };
        let is_current = version_of(&*keys, &key).await? == Some(sequence);
        found.push(Attachment { key, listing: row.key, sequence, is_current });
        tokio::task::coop::consume_budget().await;
    }
    Ok(Attachments { found, is_complete: true })
}

/// The distinct ids in the entries with this prefix, which is `LEASES` or `LISTINGS`.
pub(super) async fn lease_ids(leases: &dyn View, prefix: &str) -> Result<Vec<i64>> {
    let mut ids = Vec::new();
    let mut range = KeyRange::prefix(prefix);
    while let Some(row) = leases.scan(Scan { limit: 1, ..Scan::keys(range.clone()) }).try_next().await? {
        ids.extend(row.key.get(1..ID_END).and_then(id));
        // A lease may have many listings. The next scan begins behind all entries with this id.
        let letter_and_id = &row.key[..row.key.len().min(ID_END)];
        let Bound::Excluded(next) = KeyRange::prefix(letter_and_id).end else {
            break;
        };
        range.start = Bound::Included(next);
        tokio::task::coop::consume_budget().await;
    }
    Ok(ids)
}
