//! Leases: a namespace of their own holds them, and notes which key has which.
//!
//! | key | value |
//! | --- | --- |
//! | `l` and an id | seconds that the lease was granted for; the entry ends with the lease |
//! | `a`, an id and a key | empty: the key was written with the lease |
//! | `k` and a key | the id of the lease |
//!
//! Invariant: a note counts only if the commit that wrote it also wrote the key. So a later write without a lease detaches the key, whatever
//! interface it came by.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::Stream;
use pentad_client::wire::Bounds;
use pentad_client::{Batch, Consistency, Expect, Expiry, Keys, PageRequest, Within};
use pentad_cluster_backend::Guest;
use tokio_stream::StreamExt as _;
use tonic::{Request, Response, Status, Streaming};

use crate::fault;
use crate::session::{Session, header_now};
use crate::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server::Lease,
};

/// The namespace.
pub(crate) const NAMESPACE: &str = "etcd-leases";
/// Longest lease in seconds, as in etcd.
const SECONDS_MAX: i64 = 9_000_000_000;

/// The entry of a lease.
pub(crate) fn record(id: i64) -> Bytes {
    named(b'l', id, b"")
}

/// The entry that says which lease a key has.
pub(crate) fn note(key: &[u8]) -> Bytes {
    [b"k", key].concat().into()
}

/// The id in such an entry.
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
pub(crate) fn attach(batch: &mut Batch, leased: &[(Bytes, i64)]) {
    batch.in_namespace(NAMESPACE);
    let leases: BTreeSet<i64> = leased.iter().map(|(_, id)| *id).collect();
    for id in leases {
        batch.require(record(id), Expect::Present);
    }
    for (key, id) in leased {
        batch.put(note(key), id.to_be_bytes()).put(named(b'a', *id, key), "");
    }
}

fn keys(guest: &Guest) -> Keys<Within<'_, &Guest>> {
    Keys::new(guest).in_namespace(NAMESPACE)
}

/// The keys that were written with a lease.
async fn attached(guest: &Guest, id: i64) -> Result<Vec<Bytes>, pentad_client::Failure> {
    let prefix = named(b'a', id, b"");
    let mut request = PageRequest { keys_only: true, ..PageRequest::new(Bounds::prefix(&prefix)) };
    let mut found = Vec::new();
    loop {
        let page = keys(guest).page(request.clone()).await?;
        found.extend(page.rows.into_iter().map(|row| row.key.slice(prefix.len()..)));
        match page.next {
            Some(next) => request.token = Some(next),
            None => return Ok(found),
        }
    }
}

/// A key that was written with a lease.
struct Attachment {
    key: Bytes,
    /// The commit that attached it.
    sequence: u64,
    /// False if the key was deleted since, or written with another lease or none.
    is_held: bool,
}

async fn attachments(guest: &Guest, id: i64) -> Result<Vec<Attachment>, pentad_client::Failure> {
    let mut found = Vec::new();
    // The listing has waited for the leader, so this replica is recent enough for the other reads.
    for key in attached(guest, id).await? {
        let Some(sequence) = written(guest, NAMESPACE, &named(b'a', id, &key)).await? else { continue };
        let is_held = written(guest, "", &key).await? == Some(sequence);
        found.push(Attachment { key, sequence, is_held });
    }
    Ok(found)
}

/// The commit that wrote a key, according to this replica.
async fn written(guest: &Guest, namespace: &str, key: &[u8]) -> Result<Option<u64>, pentad_client::Failure> {
    let keys = Keys::new(guest).reading(Consistency::Eventual).in_namespace(namespace);
    Ok(keys.describe(key).await?.map(|entry| entry.modified_sequence))
}

/// Deletes a lease, its keys and its notes. The keeper deletes a key that is attached meanwhile.
pub(crate) async fn end(guest: &Guest, id: i64) -> Result<(), pentad_client::Failure> {
    loop {
        let attachments = attachments(guest, id).await?;
        let mut batch = Batch::new();
        for Attachment { key, sequence, .. } in attachments.iter().filter(|it| it.is_held) {
            batch.require(key, Expect::Unmodified(*sequence)).delete(key);
        }
        batch.in_namespace(NAMESPACE).delete(record(id));
        for Attachment { key, sequence, .. } in attachments {
            let is_own_note = written(guest, NAMESPACE, &note(&key)).await? == Some(sequence);
            for name in is_own_note.then(|| note(&key)).into_iter().chain([named(b'a', id, &key)]) {
                batch.require(&name, Expect::Unmodified(sequence)).delete(&name);
            }
        }
        if Keys::new(guest).commit(batch).await?.applied {
            return Ok(());
        }
    }
}

/// The ids of leases that are gone while keys are still attached to them.
pub(crate) async fn orphans(guest: &Guest) -> Result<BTreeSet<i64>, pentad_client::Failure> {
    let mut orphans = BTreeSet::new();
    let known = Keys::new(guest).namespaces().await?;
    if !known.names.iter().any(|name| name == NAMESPACE) {
        return Ok(orphans);
    }
    let mut start = Bytes::from_static(b"a");
    loop {
        // One row of each lease is enough.
        let bounds = Bounds { start, end: Bytes::from_static(b"b"), ..Bounds::default() };
        let page =
            keys(guest).page(PageRequest { keys_only: true, limit: 1, ..PageRequest::new(bounds) }).await?;
        let Some(id) = page.rows.first().and_then(|row| id(row.key.get(1..9)?)) else { return Ok(orphans) };
        if keys(guest).describe(record(id)).await?.is_none() {
            orphans.insert(id);
        }
        match id.cast_unsigned().checked_add(1) {
            Some(next) => start = named(b'a', next.cast_signed(), b""),
            None => return Ok(orphans),
        }
    }
}

#[tonic::async_trait]
impl Lease for Session {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let guest = self.guest(&request).await?;
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > SECONDS_MAX {
            return Err(fault::lease_too_long());
        }
        // etcd grants no shorter ones either.
        let seconds = u64::try_from(ttl).unwrap_or(0).max(1);
        Keys::new(&guest).make_namespace(NAMESPACE).await.map_err(fault::of)?;
        loop {
            let chosen = match id {
                0 => i64::from_be_bytes(getrandom::u64().unwrap_or(1).to_be_bytes()) & i64::MAX,
                id => id,
            };
            let mut batch = Batch::new();
            batch.require(record(chosen), Expect::Absent);
            batch.put_expiring(
                record(chosen),
                seconds.to_string(),
                Expiry::After(Duration::from_secs(seconds)),
            );
            if keys(&guest).commit(batch).await.map_err(fault::of)?.applied {
                let ttl = i64::try_from(seconds).unwrap_or(i64::MAX);
                return Ok(Response::new(LeaseGrantResponse {
                    header: header_now(&guest),
                    id: chosen,
                    ttl,
                    error: String::new(),
                }));
            }
            if id != 0 {
                return Err(fault::lease_exists());
            }
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let guest = self.guest(&request).await?;
        let id = request.get_ref().id;
        granted(&guest, id).await?.ok_or_else(fault::lease_not_found)?;
        end(&guest, id).await.map_err(fault::of)?;
        Ok(Response::new(LeaseRevokeResponse { header: header_now(&guest) }))
    }

    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let guest = self.guest(&request).await?;
        let answers = request.into_inner().then(move |asked| {
            let guest = guest.clone();
            async move {
                let id = asked?.id;
                // 0 says that the lease is gone.
                let ttl = keep(&guest, id).await?;
                Ok(LeaseKeepAliveResponse { header: header_now(&guest), id, ttl })
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let guest = self.guest(&request).await?;
        let LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let header = header_now(&guest);
        let Some((granted, left)) = granted(&guest, id).await? else {
            return Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        };
        let found = if with_keys { attachments(&guest, id).await.map_err(fault::of)? } else { Vec::new() };
        let keys = found.into_iter().filter(|it| it.is_held).map(|it| it.key).collect();
        Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: left, granted_ttl: granted, keys }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let guest = self.guest(&request).await?;
        let known = Keys::new(&guest).namespaces().await.map_err(fault::of)?;
        let mut leases = Vec::new();
        if known.names.iter().any(|name| name == NAMESPACE) {
            let mut wanted = PageRequest { keys_only: true, ..PageRequest::new(Bounds::prefix("l")) };
            loop {
                let page = keys(&guest).page(wanted.clone()).await.map_err(fault::of)?;
                leases.extend(
                    page.rows.iter().filter_map(|row| id(&row.key[1..])).map(|id| LeaseStatus { id }),
                );
                match page.next {
                    Some(next) => wanted.token = Some(next),
                    None => break,
                }
            }
        }
        Ok(Response::new(LeaseLeasesResponse { header: header_now(&guest), leases }))
    }
}

/// For how many seconds a lease was granted, and how many are left; `None` if there is none.
async fn granted(guest: &Guest, id: i64) -> Result<Option<(i64, i64)>, Status> {
    let found = match keys(guest).describe(record(id)).await {
        Err(failure) if failure.kind() == pentad_client::FailureKind::KeyNotFound => return Ok(None),
        found => found.map_err(fault::of)?,
    };
    let Some(found) = found else { return Ok(None) };
    let value = keys(guest).get(record(id)).await.map_err(fault::of)?.unwrap_or_default();
    let granted = std::str::from_utf8(&value).ok().and_then(|seconds| seconds.parse().ok()).unwrap_or(0);
    let left_ns = found.deadline_ns.unwrap_or(0).saturating_sub(found.now_ns);
    Ok(Some((granted, i64::try_from(left_ns / 1_000_000_000).unwrap_or(i64::MAX))))
}

/// Begins the time of a lease again. Returns its seconds; 0 if there is none.
async fn keep(guest: &Guest, id: i64) -> Result<i64, Status> {
    let Some((granted, _)) = granted(guest, id).await? else { return Ok(0) };
    let time = Duration::from_secs(u64::try_from(granted).unwrap_or(0));
    let mut batch = Batch::new();
    batch.set_expiry(record(id), Expiry::After(time));
    let renewed = keys(guest).commit(batch).await.map_err(fault::of)?.renewed;
    Ok(if renewed == 1 { granted } else { 0 })
}
