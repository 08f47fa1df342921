//! The KV service: ranges, puts, deletes, transactions and compaction.

use std::sync::Arc;

use pentad_keyspace::{At, Consistency, KeyRange, Keyspace, Scan, View, wait};
use tonic::{Request, Response, Status};

use crate::errors;
use crate::permission;
use crate::ranges::{range_of, single_key};
use crate::rows::{rows, view_at};
use crate::session::{Session, header, header_now, revision, sequence};
use crate::transaction::perform;
use crate::wire::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse, kv_server::Kv,
    range_request::SortOrder, range_request::SortTarget, request_op::Request as Op,
    response_op::Response as Answer,
};

#[tonic::async_trait]
impl Kv for Session {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        let range = range_of(&request.key, &request.range_end)?;
        permission::check_read(&caller, &range)?;
        let consistency =
            if request.serializable { Consistency::Eventual } else { Consistency::Linearizable };
        let present = self.unchecked.view(At::Now(consistency)).await.map_err(errors::of)?;
        // Clients watch from the revision after that of the header, so it must not be newer than the rows.
        let header = header(&caller, revision(present.sequence()));
        let is_single = single_key(&range).is_some();
        let answering = answer(Arc::clone(&self.unchecked), present, range, request);
        let response = match is_single {
            true => answering.await?,
            false => tokio::task::spawn_blocking(|| wait(answering))
                .await
                .map_err(|_| Status::unavailable("etcdserver: server stopped"))??,
        };
        Ok(Response::new(RangeResponse { header, ..response }))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        match self.one(request, Op::RequestPut).await? {
            Answer::ResponsePut(response) => Ok(Response::new(response)),
            _ => Err(unexpected_response()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        match self.one(request, Op::RequestDeleteRange).await? {
            Answer::ResponseDeleteRange(response) => Ok(Response::new(response)),
            _ => Err(unexpected_response()),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let caller = self.caller(&request).await?;
        Ok(Response::new(perform(&caller, &self.unchecked, request.get_ref()).await?))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.caller(&request).await?;
        caller.may_prune().map_err(errors::of)?;
        let wanted = request.get_ref().revision;
        let status = self.unchecked.status(Consistency::Linearizable).await.map_err(errors::of)?;
        if wanted > revision(status.sequence) {
            return Err(errors::future_revision());
        }
        if Some(sequence(wanted)) < status.oldest_view || wanted <= 0 {
            return Err(errors::compacted());
        }
        caller.keyspace().prune(sequence(wanted)).await.map_err(errors::of)?;
        Ok(Response::new(CompactionResponse { header: header_now(&caller) }))
    }
}

impl Session {
    /// Executes one operation as a transaction.
    async fn one<T>(&self, request: Request<T>, operation: impl FnOnce(T) -> Op) -> Result<Answer, Status> {
        let caller = self.caller(&request).await?;
        let operation = RequestOp { request: Some(operation(request.into_inner())) };
        let request = TxnRequest { success: vec![operation], ..TxnRequest::default() };
        let response = perform(&caller, &self.unchecked, &request).await?.responses.pop();
        response.and_then(|ResponseOp { response }| response).ok_or_else(unexpected_response)
    }
}

fn unexpected_response() -> Status {
    Status::internal("etcdserver: the transaction returned an unexpected kind of response")
}

async fn answer(
    keyspace: Arc<dyn Keyspace>,
    present: Arc<dyn View>,
    range: KeyRange,
    request: RangeRequest,
) -> Result<RangeResponse, Status> {
    let view = view_at(&*keyspace, &present, request.revision).await?;
    // The scan can apply the limit only if the request neither reorders nor filters the rows.
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
    let limit = limit.filter(|_| is_in_order(&request) && !is_filtered(&request));
    let limit = if request.count_only { Some(0) } else { limit };
    let count = match limit {
        Some(_) => Some(view.count(range.clone()).await.map_err(errors::of)?),
        None => None,
    };
    let by_value = request.sort_target() == SortTarget::Value && !is_in_order(&request);
    let scan = if request.keys_only && !by_value { Scan::keys(range) } else { Scan::new(range) };
    Ok(select(&request, rows(&*view, Scan { limit: limit.unwrap_or(usize::MAX), ..scan }).await?, count))
}

fn is_in_order(request: &RangeRequest) -> bool {
    match request.sort_order() {
        SortOrder::None => request.sort_target() == SortTarget::Key,
        SortOrder::Ascend => request.sort_target() == SortTarget::Key,
        SortOrder::Descend => false,
    }
}

fn is_filtered(request: &RangeRequest) -> bool {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ]
    .iter()
    .any(|revision| *revision != 0)
}

/// Filters, sorts and limits the rows of a range. `count` is the total, if `rows` is incomplete.
pub(crate) fn select(request: &RangeRequest, mut rows: Vec<KeyValue>, count: Option<u64>) -> RangeResponse {
    let within = |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
    let count = count.unwrap_or(rows.len() as u64);
    if is_filtered(request) {
        rows.retain(|row| {
            within(row.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && within(row.create_revision, request.min_create_revision, request.max_create_revision)
        });
    }
    if !is_in_order(request) {
        let order = |a: &KeyValue, b: &KeyValue| match request.sort_target() {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        // Ties stay in key order, in both directions.
        match request.sort_order() {
            SortOrder::Descend => rows.sort_by(|a, b| order(b, a)),
            SortOrder::None | SortOrder::Ascend => rows.sort_by(order),
        }
    }
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let more =
        rows.len() > limit || (request.limit > 0 && count > rows.len() as u64 && !is_filtered(request));
    rows.truncate(limit);
    if request.keys_only {
        rows.iter_mut().for_each(|row| row.value.clear());
    }
    if request.count_only {
        rows.clear();
    }
    RangeResponse {
        header: None,
        kvs: rows,
        more: more && !request.count_only,
        count: i64::try_from(count).unwrap_or(i64::MAX),
    }
}
