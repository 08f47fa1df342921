//! The calls of etcd's Lease service.
//!
//! A lease has a stored entry, in a namespace of its own, and a deadline. Only the lessor has the deadlines.
//! So a grant, a revocation and a listing work on the entries, while a renewal and a query for the time to
//! live also `ask` the lessor.
//!
//! Each call begins in the same way:
//!
//! 1. `Session::caller`, or `Session::admit` for a stream, authenticates the client by its token.
//! 2. The free function `admit` checks the rate and the rights of that token. It returns the client's
//!    *prefix*, with which all keys that the token covers begin. A stream repeats this step for each chunk of
//!    renewals.
//! 3. A call about an existing lease looks that lease up with `find_lease`.
//!
//! The calls then use the store without token checks (`member.keys` and `member.trusted`). The KV service
//! calls `attach` to tie the keys of its puts to their leases.
//!
//! Invariant: a token finds a lease only if it covers all keys of the token that granted the lease. The entry
//! keeps the granting prefix for this. For example, a token for `app/` finds a lease that a token for
//! `app/a/` has granted, but not the other way round.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_keyspace::{Batch, Consistency, Expect, KeyRange, Lookup, View};
use pentad_server::Guest;
use tonic::{Request, Response, Status, Streaming};

use super::layout::{self, Grant, LEASES, NAMESPACE, SECONDS_MAX, current_view, lease_key};
use super::lessor::{Query, ask};
use super::removal::revoke;
use crate::errors;
use crate::session::{Session, header_now};
use crate::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server::Lease,
};

/// The most renewals of a stream that go to the lessor in one query.
const RENEWALS_MAX: usize = 4_096;

/// The right that a call needs on all keys of its client.
#[derive(Clone, Copy)]
enum Right {
    Read,
    ReadAndWrite,
}

/// The prefix of the client's keys in the main keyspace, whose name is empty. Refuses a client that lacks
/// `right` on these keys.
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

/// Counts a call of this service against the token's rate, checks `right`, and returns the prefix of the
/// client.
fn admit(caller: &Guest, right: Right) -> Result<Bytes, Status> {
    caller.may_call().map_err(errors::of)?;
    prefix_of(caller, right)
}

/// The entry of the lease `id`, if it exists and a client with this prefix may find it. `leases` is a view of
/// the leases' namespace, or `None` before the first grant has created that namespace.
async fn find_lease(leases: Option<&dyn View>, prefix: &[u8], id: i64) -> Result<Option<Grant>, Status> {
    let Some(leases) = leases else { return Ok(None) };
    let value = leases.get(Lookup::Key(&lease_key(id))).await.map_err(errors::of)?;
    Ok(value.as_ref().map(Grant::decode).filter(|lease| lease.prefix.starts_with(prefix)))
}

/// The keys with this prefix that still have the lease `id`.
///
/// Each put with the lease has left a listing. A later write of the key without this lease leaves the listing
/// in place, but `is_current` is then false.
async fn attached_keys(leases: &dyn View, id: i64, prefix: &[u8]) -> Result<Vec<Bytes>, Status> {
    let listings = KeyRange::prefix(layout::listing_key(id, b""));
    let bytes_max = usize::MAX;
    let attachments = layout::attachments(leases, listings, bytes_max).await.map_err(errors::of)?;
    let mut keys = Vec::new();
    for attachment in attachments.found {
        if attachment.is_current && attachment.key.starts_with(prefix) {
            keys.push(attachment.key);
        }
    }
    Ok(keys)
}

/// A random positive id for a lease.
fn random_id() -> Result<i64, Status> {
    let random = getrandom::u64().map_err(|error| Status::internal(error.to_string()))?;
    // The shift clears the sign bit. The id 0 means "no lease".
    Ok((random >> 1).max(1).cast_signed())
}

/// Attaches keys to leases, in the batch that writes those keys. `leased` has each key with the id of its
/// lease. Fails if the client does not find one of these leases in `view`.
pub(crate) async fn attach(
    caller: &Guest,
    view: &dyn View,
    batch: &mut Batch,
    leased: &[(Bytes, i64)],
) -> Result<(), Status> {
    for (key, id) in leased {
        let leases = view.namespace(NAMESPACE).await.map_err(errors::of)?;
        let prefix = prefix_of(caller, Right::ReadAndWrite)?;
        find_lease(leases.as_deref(), &prefix, *id).await?.ok_or_else(errors::lease_not_found)?;
        layout::attach(batch, key, *id);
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
        let LeaseGrantRequest { ttl, id: requested_id } = request.into_inner();
        let prefix = admit(&caller, Right::ReadAndWrite)?;
        let granted = Grant { seconds: ttl.max(1).cast_unsigned(), prefix };
        if granted.seconds > SECONDS_MAX {
            return Err(errors::lease_too_long());
        }
        let keys = &self.member.keys;
        keys.open_namespace(NAMESPACE).await.map_err(errors::of)?;
        // The id 0 lets the node choose. The loop repeats only if a random id is taken.
        loop {
            let id = if requested_id == 0 { random_id()? } else { requested_id };
            let mut batch = Batch::new();
            batch
                .in_namespace(NAMESPACE)
                .when(lease_key(id), Expect::Absent)
                .put(lease_key(id), granted.encode());
            let was_id_free = keys.commit(batch).await.map_err(errors::of)?.applied;
            if was_id_free {
                let header = header_now(&caller);
                let ttl = granted.seconds.cast_signed();
                return Ok(Response::new(LeaseGrantResponse { header, id, ttl, error: String::new() }));
            }
            if requested_id != 0 {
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
        find_lease(self.leases_view().await?.as_deref(), &prefix, id)
            .await?
            .ok_or_else(errors::lease_not_found)?;
        // The empty list says that the revocation depends on the version of no entry.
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
        // The renewals that are waiting in the stream form one chunk, which needs only one query.
        let answer_chunks =
            requests.map_ok(|request| request.id).ready_chunks(RENEWALS_MAX).then(move |ids| {
                let caller = caller.clone();
                let session = session.clone();
                async move { session.renew(&caller, Result::from_iter(ids)?).await }
            });
        let answers = answer_chunks.map_ok(|chunk| stream::iter(chunk).map(Ok)).try_flatten();
        self.stream(&metadata, answers.boxed())
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let prefix = admit(&caller, Right::Read)?;
        let leases = self.leases_view().await?;
        // A time to live of -1 tells the client that the lease does not exist.
        let mut response =
            LeaseTimeToLiveResponse { header: header_now(&caller), id, ttl: -1, ..Default::default() };
        let Some(granted) = find_lease(leases.as_deref(), &prefix, id).await? else {
            return Ok(Response::new(response));
        };
        let remaining = ask(&self.member, Query { ids: vec![id], renews: false }).await?;
        // The lessor answers with a negative number if it does not know the lease.
        if let [ttl] = remaining.seconds[..]
            && ttl >= 0
        {
            response.ttl = ttl;
            response.granted_ttl = granted.seconds.cast_signed();
            if with_keys && let Some(leases) = leases {
                response.keys = attached_keys(&*leases, id, &prefix).await?;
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
        if let Some(view) = self.leases_view().await? {
            for id in layout::lease_ids(&*view, LEASES).await.map_err(errors::of)? {
                if find_lease(Some(&*view), &prefix, id).await?.is_some() {
                    leases.push(LeaseStatus { id });
                }
            }
        }
        Ok(Response::new(LeaseLeasesResponse { header: header_now(&caller), leases }))
    }
}

impl Session {
    /// A linearizable view of the leases' namespace; `None` before the first grant.
    async fn leases_view(&self) -> Result<Option<std::sync::Arc<dyn View>>, Status> {
        current_view(&*self.member.keys, Consistency::Linearizable).await.map_err(errors::of)
    }

    /// Renews the leases `requested_ids`, and answers for each in order. A time to live of 0 means that the
    /// lease is gone.
    async fn renew(
        &self,
        caller: &Guest,
        requested_ids: Vec<i64>,
    ) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let prefix = admit(caller, Right::ReadAndWrite)?;
        let leases = self.leases_view().await?;
        let mut found_ids = Vec::new();
        for id in &requested_ids {
            if find_lease(leases.as_deref(), &prefix, *id).await?.is_some() {
                found_ids.push(*id);
            }
        }
        let remaining = ask(&self.member, Query { ids: found_ids.clone(), renews: true }).await?;

        // `found_ids` is in the order of the request, with gaps. So the next pair in `renewed` either belongs
        // to the next requested id, or that lease was not found.
        let mut renewed = found_ids.into_iter().zip(remaining.seconds).peekable();
        let header = header_now(caller);
        let answers = requested_ids.into_iter().map(|id| {
            let ttl = renewed.next_if(|(found, _)| *found == id).map_or(0, |(_, ttl)| ttl.max(0));
            LeaseKeepAliveResponse { header, id, ttl }
        });
        Ok(answers.collect())
    }
}
