//! The calls of the Lease service.
//!
//! Invariant: a token finds a lease only if it covers all keys of the token that granted the lease.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_keyspace::{Batch, Consistency, Expect, KeyRange, Lookup, View};
use pentad_server::Guest;
use tonic::{Request, Response, Status, Streaming};

use super::lessor::{Query, ask};
use super::records::{self, Granted, LEASES, NAMESPACE, SECONDS_MAX, present, record};
use super::removal::revoke;
use crate::errors;
use crate::session::{Session, header_now};
use crate::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server::Lease,
};

/// The most renewals of a stream in one query.
const RENEWALS_MAX: usize = 4_096;

/// The right that a call needs on all keys of its client.
#[derive(Clone, Copy)]
enum Right {
    Read,
    ReadAndWrite,
}

/// The prefix of the client's keys. Refuses a client that lacks `right` on them.
fn prefix_of(caller: &Guest, right: Right) -> Result<Bytes, Status> {
    let prefix = caller.readable_prefix("").map_err(errors::of)?.unwrap_or_default();
    let keys = [KeyRange::prefix(&prefix)];
    let permitted = match right {
        Right::Read => caller.may_read("", keys),
        Right::ReadAndWrite => caller.may_update("", keys),
    };
    permitted.map_err(errors::of)?;
    Ok(prefix)
}

/// Counts a call of this service against the token's rate, checks `right`, and returns the prefix of the client.
fn admit(caller: &Guest, right: Right) -> Result<Bytes, Status> {
    caller.may_call().map_err(errors::of)?;
    prefix_of(caller, right)
}

/// A lease, if a client with this prefix may find it.
async fn find(leases: Option<&dyn View>, prefix: &[u8], id: i64) -> Result<Option<Granted>, Status> {
    let Some(leases) = leases else { return Ok(None) };
    let value = leases.get(Lookup::Key(&record(id))).await.map_err(errors::of)?;
    Ok(value.as_ref().map(Granted::decode).filter(|lease| lease.prefix.starts_with(prefix)))
}

/// A random positive id for a lease.
fn random_id() -> Result<i64, Status> {
    let random = getrandom::u64().map_err(|error| Status::internal(error.to_string()))?;
    Ok((random >> 1).max(1).cast_signed())
}

/// Attaches keys to leases in the commit that writes them.
pub(crate) async fn attach(
    caller: &Guest,
    view: &dyn View,
    batch: &mut Batch,
    leased: &[(Bytes, i64)],
) -> Result<(), Status> {
    for (key, id) in leased {
        let leases = view.namespace(NAMESPACE).await.map_err(errors::of)?;
        let prefix = prefix_of(caller, Right::ReadAndWrite)?;
        find(leases.as_deref(), &prefix, *id).await?.ok_or_else(errors::lease_not_found)?;
        records::attach(batch, key, *id);
    }
    Ok(())
}

#[tonic::async_trait]
impl Lease for Session {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LeaseGrantRequest { ttl, id: wanted } = request.into_inner();
        let granted =
            Granted { seconds: ttl.max(1).cast_unsigned(), prefix: admit(&caller, Right::ReadAndWrite)? };
        if granted.seconds > SECONDS_MAX {
            return Err(errors::lease_too_long());
        }
        let keys = &self.member.keys;
        keys.namespace(NAMESPACE, true).await.map_err(errors::of)?;
        loop {
            let id = if wanted == 0 { random_id()? } else { wanted };
            let mut batch = Batch::new();
            batch.in_namespace(NAMESPACE).when(record(id), Expect::Absent).put(record(id), granted.encode());
            if keys.commit(batch).await.map_err(errors::of)?.applied {
                let header = header_now(&caller);
                let ttl = granted.seconds.cast_signed();
                return Ok(Response::new(LeaseGrantResponse { header, id, ttl, error: String::new() }));
            }
            if wanted != 0 {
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
        let prefix = admit(&caller, Right::ReadAndWrite)?;
        find(self.leases().await?.as_deref(), &prefix, id).await?.ok_or_else(errors::lease_not_found)?;
        revoke(&self.member.trusted.keyspace_of(NAMESPACE), id, &[]).await.map_err(errors::of)?;
        Ok(Response::new(LeaseRevokeResponse { header: header_now(&caller) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (metadata, _, requests) = request.into_parts();
        let caller = self.admit(&metadata).await?;
        let session = self.clone();
        let answers = requests.map_ok(|request| request.id).ready_chunks(RENEWALS_MAX).then(move |ids| {
            let caller = caller.clone();
            let session = session.clone();
            async move { session.renew(&caller, Result::from_iter(ids)?).await }
        });
        self.stream(&metadata, answers.map_ok(|answers| stream::iter(answers).map(Ok)).try_flatten().boxed())
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let prefix = admit(&caller, Right::Read)?;
        let leases = self.leases().await?;
        let mut response =
            LeaseTimeToLiveResponse { header: header_now(&caller), id, ttl: -1, ..Default::default() };
        if let Some(granted) = find(leases.as_deref(), &prefix, id).await?
            && let [ttl @ 0..=i64::MAX] =
                ask(&self.member, Query { ids: vec![id], renews: false }).await?.seconds[..]
        {
            response.ttl = ttl;
            response.granted_ttl = granted.seconds.cast_signed();
            if with_keys && let Some(leases) = leases {
                let listings = KeyRange::prefix(records::listing(id, b""));
                let (found, _) =
                    records::attachments(&*leases, listings, usize::MAX).await.map_err(errors::of)?;
                for attachment in found {
                    if attachment.is_held && attachment.key.starts_with(&prefix) {
                        response.keys.push(attachment.key);
                    }
                }
            }
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let caller = self.caller(&request).await?;
        let prefix = admit(&caller, Right::Read)?;
        let mut leases = Vec::new();
        if let Some(view) = self.leases().await? {
            for id in records::ids(&*view, LEASES).await.map_err(errors::of)? {
                if find(Some(&*view), &prefix, id).await?.is_some() {
                    leases.push(LeaseStatus { id });
                }
            }
        }
        Ok(Response::new(LeaseLeasesResponse { header: header_now(&caller), leases }))
    }
}

impl Session {
    async fn leases(&self) -> Result<Option<std::sync::Arc<dyn View>>, Status> {
        present(&*self.member.keys, Consistency::Linearizable).await.map_err(errors::of)
    }

    /// Renews the leases `asked`, and answers for each in order. A time to live of 0 means that the lease is gone.
    async fn renew(&self, caller: &Guest, asked: Vec<i64>) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let prefix = admit(caller, Right::ReadAndWrite)?;
        let leases = self.leases().await?;
        let mut ids = Vec::new();
        for id in &asked {
            if find(leases.as_deref(), &prefix, *id).await?.is_some() {
                ids.push(*id);
            }
        }
        let remaining = ask(&self.member, Query { ids: ids.clone(), renews: true }).await?;
        let mut renewed = ids.into_iter().zip(remaining.seconds).peekable();
        let header = header_now(caller);
        let answers = asked.into_iter().map(|id| {
            let ttl = renewed.next_if(|(found, _)| *found == id).map_or(0, |(_, ttl)| ttl.max(0));
            LeaseKeepAliveResponse { header, id, ttl }
        });
        Ok(answers.collect())
    }
}
