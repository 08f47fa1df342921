//! The Lease service. A separate namespace holds the leases, and one attachment record for each leased key.
//!
//! | key | value |
//! | --- | --- |
//! | `l` and an id | seconds that the lease was granted for; the entry ends with the lease |
//! | `a`, an id and a key | empty: the key was written with the lease |
//! | `k` and a key | the id of the lease |
//!
//! Invariant: an attachment counts only if the commit that wrote it also wrote the key. So a later write
//! without a lease detaches the key, through any interface.

use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use pentad_cluster_backend::Guest;
use pentad_keyspace::{At, Batch, Expect, KeyRange, Keyspace, Lookup, Result, Scan, View};
use tonic::{Request, Response, Status, Streaming};

use crate::session::{Session, header_now};
use crate::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server::Lease,
};
use crate::{errors, permission};

/// The namespace.
pub(crate) const NAMESPACE: &str = "etcd-leases";
/// Longest lease in seconds, as in etcd.
const SECONDS_MAX: i64 = 9_000_000_000;

/// The key of a lease's record.
pub(crate) fn record(id: i64) -> Bytes {
    named(b'l', id, b"")
}

/// The key of the attachment record that names a key's lease.
pub(crate) fn attachment_key(key: &[u8]) -> Bytes {
    [b"k", key].concat().into()
}

/// The lease id in an attachment record.
pub(crate) fn id(value: &[u8]) -> Option<i64> {
    value.try_into().ok().map(i64::from_be_bytes)
}

fn named(kind: u8, id: i64, key: &[u8]) -> Bytes {
    let mut name = BytesMut::with_capacity(9 + key.len());
    name.put_u8(kind);
    name.put_i64(id);
    name.put_slice(key);
    name.freeze()
}

/// Attaches keys to leases in the commit that writes them.
pub(crate) async fn attach(
    caller: &Guest,
    view: &dyn View,
    batch: &mut Batch,
    leased: &[(Bytes, i64)],
) -> Result<(), Status> {
    if leased.is_empty() {
        return Ok(());
    }
    let leases = view.namespace(NAMESPACE).await.map_err(errors::of)?.ok_or_else(errors::lease_not_found)?;
    batch.in_namespace(NAMESPACE);
    for (key, id) in leased {
        permission::check_lease(caller, *id)?;
        written(&*leases, &record(*id)).await.map_err(errors::of)?.ok_or_else(errors::lease_not_found)?;
        batch.when(record(*id), Expect::Present);
        batch.put(attachment_key(key), id.to_be_bytes()).put(named(b'a', *id, key), "");
    }
    Ok(())
}

/// The namespace; `None` before the first lease.
pub(crate) async fn records(caller: &Guest) -> Result<Option<Arc<dyn Keyspace>>> {
    caller.keyspace().namespace(NAMESPACE, false).await
}

/// The current state of the namespace; `None` before the first lease.
async fn present(caller: &Guest) -> Result<Option<Arc<dyn View>>> {
    let Some(records) = records(caller).await? else { return Ok(None) };
    records.view(At::NOW).await.map(Some)
}

/// The suffixes of the keys with a prefix.
async fn suffixes(view: &dyn View, prefix: &[u8]) -> Result<Vec<Bytes>> {
    view.scan(Scan::keys(KeyRange::prefix(prefix)))
        .map_ok(|row| row.key.slice(prefix.len()..))
        .try_collect()
        .await
}

/// A key that was written with a lease.
struct Attachment {
    key: Bytes,
    /// The commit that attached it.
    sequence: u64,
    /// False if the key was deleted since, or written with another lease or none.
    is_held: bool,
}

async fn attachments(leases: &dyn View, id: i64) -> Result<Vec<Attachment>> {
    let mut found = Vec::new();
    let Some(keys) = leases.namespace("").await? else { return Ok(found) };
    for key in suffixes(leases, &named(b'a', id, b"")).await? {
        let Some(sequence) = written(leases, &named(b'a', id, &key)).await? else { continue };
        let is_held = written(&*keys, &key).await? == Some(sequence);
        found.push(Attachment { key, sequence, is_held });
    }
    Ok(found)
}

/// The commit that wrote a key.
async fn written(view: &dyn View, key: &[u8]) -> Result<Option<u64>> {
    Ok(view.info(Lookup::Key(key)).await?.map(|info| info.sequence))
}

/// Deletes a lease, its keys and its attachments. The reaper deletes a key that is attached concurrently.
pub(crate) async fn end(caller: &Guest, id: i64) -> Result<()> {
    while let Some(leases) = present(caller).await? {
        let attachments = attachments(&*leases, id).await?;
        let mut batch = Batch::new();
        for Attachment { key, sequence, .. } in attachments.iter().filter(|it| it.is_held) {
            batch.when(key, Expect::Unmodified(*sequence)).delete(key);
        }
        batch.in_namespace(NAMESPACE).delete(record(id));
        for Attachment { key, sequence, .. } in attachments {
            let is_own_attachment = written(&*leases, &attachment_key(&key)).await? == Some(sequence);
            for name in
                is_own_attachment.then(|| attachment_key(&key)).into_iter().chain([named(b'a', id, &key)])
            {
                batch.when(&name, Expect::Unmodified(sequence)).delete(&name);
            }
        }
        if caller.keyspace().commit(batch).await?.applied {
            break;
        }
    }
    Ok(())
}

/// The ids of leases that are gone while keys are still attached to them.
pub(crate) async fn orphans(caller: &Guest) -> Result<Vec<i64>> {
    let (mut orphans, mut range) = (Vec::new(), KeyRange::prefix("a"));
    let Some(leases) = present(caller).await? else { return Ok(orphans) };
    // One row of each lease is enough.
    while let Some(row) = leases.scan(Scan { limit: 1, ..Scan::keys(range.clone()) }).try_next().await? {
        let Some(id) = row.key.get(1..9).and_then(id) else { break };
        if written(&*leases, &record(id)).await?.is_none() {
            orphans.push(id);
        }
        let Some(next) = id.cast_unsigned().checked_add(1) else { break };
        range.start = Bound::Included(named(b'a', next.cast_signed(), b""));
        tokio::task::coop::consume_budget().await;
    }
    Ok(orphans)
}

#[tonic::async_trait]
impl Lease for Session {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > SECONDS_MAX {
            return Err(errors::lease_too_long());
        }
        // etcd has the same minimum.
        let seconds = u64::try_from(ttl).unwrap_or(0).max(1);
        let keyspace = caller.keyspace();
        keyspace.namespace(NAMESPACE, true).await.map_err(errors::of)?;
        loop {
            let chosen = match id {
                0 => i64::from_be_bytes(getrandom::u64().unwrap_or(1).to_be_bytes()) & i64::MAX,
                id => id,
            };
            let mut batch = Batch::new();
            batch.in_namespace(NAMESPACE).when(record(chosen), Expect::Absent);
            batch.put_expiring(record(chosen), seconds.to_string(), Duration::from_secs(seconds));
            if keyspace.commit(batch).await.map_err(errors::of)?.applied {
                let ttl = i64::try_from(seconds).unwrap_or(i64::MAX);
                return Ok(Response::new(LeaseGrantResponse {
                    header: header_now(&caller),
                    id: chosen,
                    ttl,
                    error: String::new(),
                }));
            }
            if id != 0 {
                return Err(errors::lease_exists());
            }
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let caller = self.caller(&request).await?;
        let id = request.get_ref().id;
        granted(&caller, id).await?.ok_or_else(errors::lease_not_found)?;
        end(&caller, id).await.map_err(errors::of)?;
        Ok(Response::new(LeaseRevokeResponse { header: header_now(&caller) }))
    }

    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let caller = self.caller(&request).await?;
        let answers = request.into_inner().then(move |asked| {
            let caller = caller.clone();
            async move {
                let id = asked?.id;
                // 0 means that the lease is gone.
                let ttl = renew(&caller, id).await?;
                Ok(LeaseKeepAliveResponse { header: header_now(&caller), id, ttl })
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let header = header_now(&caller);
        let Some((leases, granted, left)) = granted(&caller, id).await? else {
            return Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        };
        let found = if with_keys { attachments(&*leases, id).await.map_err(errors::of)? } else { Vec::new() };
        let keys = found.into_iter().filter(|it| it.is_held).map(|it| it.key).collect();
        Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: left, granted_ttl: granted, keys }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let caller = self.caller(&request).await?;
        let ids = match present(&caller).await.map_err(errors::of)? {
            Some(leases) => suffixes(&*leases, b"l").await.map_err(errors::of)?,
            None => Vec::new(),
        };
        let leases = ids.iter().filter_map(|bytes| id(bytes)).map(|id| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: header_now(&caller), leases }))
    }
}

/// A view with the lease, the seconds that it was granted for, and the seconds left; `None` if there is no such lease.
async fn granted(caller: &Guest, id: i64) -> Result<Option<(Arc<dyn View>, i64, i64)>, Status> {
    permission::check_lease(caller, id)?;
    let Some(leases) = present(caller).await.map_err(errors::of)? else { return Ok(None) };
    let Some((value, info)) = leases.entry(Lookup::Key(&record(id))).await.map_err(errors::of)? else {
        return Ok(None);
    };
    let granted = std::str::from_utf8(&value).ok().and_then(|seconds| seconds.parse().ok()).unwrap_or(0);
    let left_ns = info.deadline.unwrap_or(0).saturating_sub(leases.time());
    Ok(Some((leases, granted, i64::try_from(left_ns / 1_000_000_000).unwrap_or(i64::MAX))))
}

/// Renews a lease. Returns its time to live in seconds; 0 if the lease does not exist.
async fn renew(caller: &Guest, id: i64) -> Result<i64, Status> {
    let Some((_, granted, _)) = granted(caller, id).await? else { return Ok(0) };
    let time = Duration::from_secs(u64::try_from(granted).unwrap_or(0));
    let mut batch = Batch::new();
    batch.in_namespace(NAMESPACE).set_expiry(record(id), time);
    let renewed = caller.keyspace().commit(batch).await.map_err(errors::of)?.renewed;
    Ok(if renewed == 1 { granted } else { 0 })
}
