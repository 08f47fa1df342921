//! The calls of etcd's KV service: ranges, puts, deletes, transactions and compaction.
//!
//! Each call first authenticates its client, the `caller`, and checks the rights of the client's token. Then:
//!
//! - A range reads one view of the store.
//! - A *plain* put, which has no lease and no options, is committed as a batch.
//! - Every other put, and every delete, runs as a transaction of one operation.
//! - A compaction prunes the batch log, which is the history that etcd's clients read.
//!
//! The node has a memory budget for replies. A `Reservation` is a share of that budget, and `cover` attaches
//! the reservation to a response.

use pentad_keyspace::{At, Batch, Consistency, Expiry, KeyRange, Step, wait};
use pentad_server::Guest;
use pentad_server::accounts::Reservation;
use tonic::{Request, Response, Status};

use super::permission;
use super::range::answer;
use super::transaction::perform;
use crate::errors;
use crate::ranges::{range_of, single_key};
use crate::revisions::{Revisions, revision_of};
use crate::rows::view_at;
use crate::session::{Session, header, header_now};
use crate::wire::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse, kv_server::Kv,
    request_op::Request as Op, response_op::Response as Answer,
};

#[tonic::async_trait]
impl Kv for Session {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = self.caller(&request).await?;
        // The account reserves the memory for the reply. If the budget has no room, the account waits and
        // then calls the closure again.
        caller.account().read(|| self.read_range(&caller, request.get_ref().clone())).await
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        if is_plain(request.get_ref()) {
            return self.put_plain(request).await;
        }
        match self.perform_one(request, Op::RequestPut).await? {
            (Answer::ResponsePut(response), memory) => Ok(memory.cover(Response::new(response))),
            _ => Err(unexpected_response()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        match self.perform_one(request, Op::RequestDeleteRange).await? {
            (Answer::ResponseDeleteRange(response), memory) => Ok(memory.cover(Response::new(response))),
            _ => Err(unexpected_response()),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let caller = self.caller(&request).await?;
        let (response, memory) = perform(&caller, &self.member.keys, request.get_ref()).await?;
        Ok(memory.cover(Response::new(response)))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.caller(&request).await?;
        caller.may_prune().map_err(errors::of)?;
        let revision = request.get_ref().revision;
        let status = self.member.keys.status(Consistency::Linearizable).await.map_err(errors::of)?;
        let revisions = Revisions::of_node(&caller);
        if revision > revisions.revision(status.sequence) {
            return Err(errors::future_revision());
        }
        let sequence = revisions.sequence(revision);
        let is_pruned = status.oldest_view.is_some_and(|oldest| sequence < oldest);
        let is_before_restore = revisions.is_lost(revision);
        if is_pruned || revision <= 0 || is_before_restore {
            return Err(errors::compacted());
        }
        caller.keyspace().prune(sequence).await.map_err(errors::of)?;
        Ok(Response::new(CompactionResponse { header: header_now(&caller) }))
    }
}

impl Session {
    /// Answers a range request from the view of its revision.
    async fn read_range(
        &self,
        caller: &Guest,
        request: RangeRequest,
    ) -> Result<Response<RangeResponse>, Status> {
        let range = range_of(&request.key, &request.range_end)?;
        permission::check_read(caller, &range)?;
        let consistency =
            if request.serializable { Consistency::Eventual } else { Consistency::Linearizable };
        let current_view = self.member.keys.view(At::Now(consistency)).await.map_err(errors::of)?;
        // Clients start a watch right after the revision in the header. So that revision comes from the view:
        // with a newer revision, the watch would miss changes.
        let header = header(caller, revision_of(&*current_view));
        let is_single_key = single_key(&range).is_some();
        let view = view_at(&*self.member.keys, &current_view, request.revision).await?;
        let answering = answer(view, range, request);
        let mut response = if is_single_key {
            answering.await?
        } else {
            // A range may have many rows, so it runs on a thread that may block.
            let joined = tokio::task::spawn_blocking(|| wait(answering)).await;
            joined.map_err(|_| Status::unavailable("etcdserver: server stopped"))??
        };
        response.get_mut().header = header;
        Ok(response)
    }

    /// Commits a put that reads nothing, without a view or a transaction.
    async fn put_plain(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let caller = self.caller(&request).await?;
        let PutRequest { key, value, .. } = request.into_inner();
        permission::check_write(&caller, KeyRange::only(key.clone()))?;
        let mut batch = Batch::new();
        batch.push(Step::Put { key, value: value.into(), expiry: Expiry::Never });
        let outcome = self.member.keys.commit(batch).await.map_err(errors::of)?;
        let sequence = outcome.sequence.ok_or_else(unexpected_response)?;
        let revision = Revisions::of_node(&caller).revision(sequence);
        Ok(Response::new(PutResponse { header: header(&caller, revision), prev_kv: None }))
    }

    /// Executes a put or a delete as a transaction of one operation. `into_operation` wraps the request in
    /// its variant of `Op`. Returns the answer of the operation, and the memory that is reserved for that
    /// answer.
    async fn perform_one<T>(
        &self,
        request: Request<T>,
        into_operation: impl FnOnce(T) -> Op,
    ) -> Result<(Answer, Reservation), Status> {
        let caller = self.caller(&request).await?;
        let operation = RequestOp { request: Some(into_operation(request.into_inner())) };
        let transaction = TxnRequest { success: vec![operation], ..TxnRequest::default() };
        let (mut response, memory) = perform(&caller, &self.member.keys, &transaction).await?;
        let answer = response.responses.pop().and_then(|ResponseOp { response }| response);
        Ok((answer.ok_or_else(unexpected_response)?, memory))
    }
}

/// Whether a put is valid, and neither its commit nor its answer depends on the store.
fn is_plain(put: &PutRequest) -> bool {
    let PutRequest { key, value: _, lease, prev_kv, ignore_value, ignore_lease } = put;
    let reads_old_row = *prev_kv || *ignore_value || *ignore_lease;
    !key.is_empty() && *lease == 0 && !reads_old_row
}

fn unexpected_response() -> Status {
    Status::internal("etcdserver: the transaction returned an unexpected kind of response")
}
