//! The gRPC service `Keys`, through which clients read and write.
//!
//! A *call* is the unit of the wire protocol: one read or one write. The router has put the client into each
//! request as a `Guest`, which checks the client's rights and executes its calls. The methods differ in how
//! they carry calls:
//!
//! - `Exchange` is a stream of many calls, and `Ask` has a single one. Both use a `Session`.
//! - Each other unary method, such as `Get` or `Put`, is translated into one call.
//! - `Watch`, `WatchWithin` and `NewestFirst` answer with a stream. A server limits the number of such
//!   streams.
//!
//! The server can hold a view for a client between calls. A *listing by age* returns the entries newest
//! first. The account of a connection reserves the memory of its replies.
//!
//! Invariant: a unary method can do nothing that its call cannot do on `Exchange`. A unary method reports a
//! failure as a gRPC status with the failure in its details, whereas `Exchange` puts it into the reply of the
//! call.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_protocol::wire::keys_server::Keys;
use pentad_protocol::wire::{
    BatchRequest, BatchResponse, Call, Calls, CompareAndSwapRequest, Condition, Delete, DeleteRequest,
    DescribeRequest, DescribeResponse, ExtentRequest, ExtentResponse, GetMultiRequest, GetMultiResponse,
    GetRequest, GetResponse, Increment, IncrementRequest, NewestFirstRequest, NewestFirstResponse, Nothing,
    Operation, Put, PutRequest, RangeRequest, RangeResponse, Replies, Reply, RequestId, ViewCall,
    WatchRequest, WatchResponse, WatchWithinRequest, Write, WriteRequest, WriteResult, call, condition,
    operation, reply,
};
use pentad_protocol::{Failure, FailureKind};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status, Streaming};

use super::exchange::{Handler, exchange};
use super::long_changes::{LongChanges, fit_into_messages};
use crate::accounts::{Arrivals, Extension, Priority};
use crate::error::failure;
use crate::guest::{Guest, HeldTurns, HeldViews, ViewLimits};
use crate::limits::Limits;
use crate::telemetry::name_of;

/// Maximum number of concurrent listings by age on a node. Each reads the whole log first, and needs 24 bytes
/// of memory for every entry.
const LISTINGS_MAX: usize = 4;

/// The response of a streaming method.
type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The limits that all clients of the service share.
pub(super) struct KeysService {
    watches_max: usize,
    /// Has a permit for each further watch.
    watches: Arc<Semaphore>,
    /// Has a permit for each further listing by age, whether through `NewestFirst` or on a view.
    listings: Arc<Semaphore>,
    views: ViewLimits,
}

/// The client that the router has admitted.
fn guest_of<T>(request: &Request<T>) -> Guest {
    request.extensions().get().cloned().expect("the router admits every request to this service")
}

/// A client, and the views and the turns that it holds on one stream. Both are released when the session
/// ends.
struct Session {
    guest: Arc<Guest>,
    views: HeldViews,
    turns: Arc<HeldTurns>,
}

impl Handler for Session {
    fn check(&self, Calls { cluster_id, group_id, .. }: &Calls) -> Result<(), Failure> {
        let me = self.guest.service.backend.identity();
        if me.cluster_id.is_empty() {
            let text = format!("the node at {} belongs to no cluster yet; ask another one", me.address);
            return Err(failure(FailureKind::Unavailable, text));
        }
        // The only Raft group has the id 0.
        if *group_id != 0 {
            return Err(failure(FailureKind::Mismatch, format!("there is no group {group_id} on this node")));
        }
        // A client that names no cluster accepts any.
        if !cluster_id.is_empty() && *cluster_id != me.cluster_id {
            let text = format!("the node at {} belongs to another cluster", me.address);
            return Err(failure(FailureKind::Mismatch, text));
        }
        Ok(())
    }

    fn call(&self, call: Call) -> BoxFuture<'static, Reply> {
        let name = call.kind.as_ref().map_or("", name_of);
        let account = Arc::clone(self.guest.account());
        let reply = self.answer(call);
        Box::pin(async move {
            // The account of the connection measures the call until this guard is dropped.
            let call_count = 1;
            let _call = account.begin_call(name, call_count);
            reply.await
        })
    }
}

impl Session {
    /// Executes a call. Calls for views and turns go through the parts of the session that remember them.
    fn answer(&self, call: Call) -> BoxFuture<'static, Reply> {
        match call {
            Call { number, kind: Some(call::Kind::View(view)), .. } => self.answer_view(number, view),
            Call { kind: Some(call::Kind::Turn(_)), .. } => Arc::clone(&self.turns).answer(call).boxed(),
            call => {
                let guest = Arc::clone(&self.guest);
                async move { guest.answer(call).await }.boxed()
            }
        }
    }

    fn answer_view(&self, number: u64, view: ViewCall) -> BoxFuture<'static, Reply> {
        let page = self.views.answer(&self.guest, view);
        let reply = page.map(move |page| {
            let kind = page.map_or_else(reply::Kind::Failure, reply::Kind::View);
            Reply { number, kind: Some(kind) }
        });
        reply.boxed()
    }
}

impl KeysService {
    pub(super) fn new(limits: Limits) -> Self {
        let watches = Arc::new(Semaphore::new(limits.watches));
        let listings = Arc::new(Semaphore::new(LISTINGS_MAX));
        let views = ViewLimits::new(Arc::clone(&listings));
        Self { watches_max: limits.watches, watches, listings, views }
    }

    /// A session that holds nothing yet. It lasts as long as its `Exchange` stream, or for one call of `Ask`.
    fn session<T>(&self, request: &Request<T>) -> Box<Session> {
        let guest = Arc::new(guest_of(request));
        Box::new(Session {
            guest: Arc::clone(&guest),
            views: HeldViews::new(self.views.clone()),
            turns: HeldTurns::new(guest),
        })
    }

    /// Executes the read of a unary method, and reserves the memory for its response. If that memory needs a
    /// wait, the read runs a second time afterwards.
    ///
    /// `call_of` wraps the request as a call, and `response_of` unwraps the matching reply.
    async fn read<T: Message + Clone, R: Message>(
        &self,
        request: Request<T>,
        call_of: fn(T) -> call::Kind,
        response_of: fn(reply::Kind) -> Option<R>,
    ) -> Result<Response<R>, Status> {
        let guest = guest_of(&request);
        let timeout_ms = timeout_ms(&request);
        let read = || async {
            let reply = execute_call(&guest, call_of(request.get_ref().clone()), timeout_ms).await?;
            response_of(reply).map(Response::new).ok_or_else(wrong_reply_kind)
        };
        guest.account().read(read).await
    }

    /// Starts a watch of `namespace`.
    async fn watch_in(
        &self,
        guest: Guest,
        namespace: String,
        request: WatchRequest,
        long_changes: LongChanges,
    ) -> Result<Response<Responses<WatchResponse>>, Status> {
        let permit = acquire_permit(&self.watches, "watches", self.watches_max)?;
        let stream = fit_into_messages(guest.watch(&namespace, request).await?, long_changes);
        Ok(respond(&guest, stream, permit))
    }

    /// Executes the write of a unary method. `write_of` translates the request of that method.
    async fn write<T: Message>(
        &self,
        request: Request<T>,
        write_of: impl FnOnce(T) -> WriteRequest,
    ) -> Result<Response<WriteResult>, Status> {
        let guest = guest_of(&request);
        let timeout_ms = timeout_ms(&request);
        match execute_call(&guest, call::Kind::Write(write_of(request.into_inner())), timeout_ms).await? {
            reply::Kind::Write(result) => Ok(Response::new(result)),
            _ => Err(wrong_reply_kind()),
        }
    }
}

#[tonic::async_trait]
impl Keys for KeysService {
    type WatchStream = Responses<WatchResponse>;
    type WatchWithinStream = Responses<WatchResponse>;
    type NewestFirstStream = Responses<NewestFirstResponse>;
    type ExchangeStream = Responses<Replies>;

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let response_of = |reply| if let reply::Kind::Get(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::Get, response_of).await
    }

    async fn get_multi(
        &self,
        request: Request<GetMultiRequest>,
    ) -> Result<Response<GetMultiResponse>, Status> {
        let response_of =
            |reply| if let reply::Kind::GetMulti(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::GetMulti, response_of).await
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |PutRequest { key, value, expiry, request: request_id }| {
            single_write(operation::Kind::Put(Put { key, value, expiry }), None, request_id)
        })
        .await
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |DeleteRequest { key, request: request_id }| {
            single_write(operation::Kind::Delete(Delete { key }), None, request_id)
        })
        .await
    }

    async fn compare_and_swap(
        &self,
        request: Request<CompareAndSwapRequest>,
    ) -> Result<Response<WriteResult>, Status> {
        self.write(request, |CompareAndSwapRequest { key, expected, value, request: request_id }| {
            let expect = expected.map_or(condition::Expect::Absent(Nothing {}), condition::Expect::Value);
            let condition = Condition { key: key.clone(), expect: Some(expect) };
            single_write(operation::Kind::Put(Put { key, value, expiry: None }), Some(condition), request_id)
        })
        .await
    }

    async fn increment(&self, request: Request<IncrementRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |IncrementRequest { key, delta, request: request_id }| {
            single_write(operation::Kind::Increment(Increment { key, delta }), None, request_id)
        })
        .await
    }

    async fn transact(&self, request: Request<WriteRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |write| write).await
    }

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let response_of =
            |reply| if let reply::Kind::Range(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::Range, response_of).await
    }

    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let response_of =
            |reply| if let reply::Kind::Describe(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::Describe, response_of).await
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let guest = guest_of(&request);
        let main_keyspace = String::new();
        self.watch_in(guest, main_keyspace, request.into_inner(), LongChanges::Whole).await
    }

    async fn watch_within(
        &self,
        request: Request<WatchWithinRequest>,
    ) -> Result<Response<Self::WatchWithinStream>, Status> {
        let guest = guest_of(&request);
        let WatchWithinRequest { namespace, watch, in_pieces } = request.into_inner();
        let long_changes = if in_pieces { LongChanges::InPieces } else { LongChanges::Whole };
        self.watch_in(guest, namespace, watch.unwrap_or_default(), long_changes).await
    }

    async fn newest_first(
        &self,
        request: Request<NewestFirstRequest>,
    ) -> Result<Response<Self::NewestFirstStream>, Status> {
        let permit = acquire_permit(&self.listings, "listings by age", LISTINGS_MAX)?;
        let guest = guest_of(&request);
        let stream = guest.newest_first(request.into_inner()).await?;
        Ok(respond(&guest, stream, permit))
    }

    async fn ask(&self, request: Request<Call>) -> Result<Response<Reply>, Status> {
        let header_timeout_ms = timeout_ms(&request);
        let session = self.session(&request);
        let mut call = request.into_inner();
        if call.timeout_ms == 0 {
            call.timeout_ms = header_timeout_ms;
        }
        let is_write = call.kind.as_ref().is_some_and(call::Kind::is_write);
        let reply = session.answer(call).await;
        if let Some(reply::Kind::Failure(failure)) = reply.kind {
            return Err(failure.into());
        }
        // The call has run, so a write has an unknown outcome if there is no memory for its reply. `cover`
        // attaches the reservation to the response.
        let mut memory = session.guest.account().reservation();
        let reserved = memory.resize(reply.encoded_len()).await;
        reserved.map_err(|failure| Failure { outcome_unknown: is_write, ..failure })?;
        Ok(memory.cover(Response::new(reply)))
    }

    async fn batch(&self, request: Request<BatchRequest>) -> Result<Response<BatchResponse>, Status> {
        let response_of =
            |reply| if let reply::Kind::Batch(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::Batch, response_of).await
    }

    async fn extent(&self, request: Request<ExtentRequest>) -> Result<Response<ExtentResponse>, Status> {
        let response_of =
            |reply| if let reply::Kind::Extent(response) = reply { Some(response) } else { None };
        self.read(request, call::Kind::Extent, response_of).await
    }

    async fn exchange(
        &self,
        mut request: Request<Streaming<Calls>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let session = self.session(&request);
        // The router has taken the body of this request, and passes its messages on in an extension.
        let arrivals: Arrivals =
            Extension::take(request.extensions_mut()).expect("the router reads this stream");
        let replies = exchange(session, arrivals.into_stream().boxed());
        // The replies are urgent, because they have to leave before the stream frees its requests.
        Ok(guest_of(&request).account().stream(Priority::Urgent, replies.boxed()))
    }
}

/// Executes one call within `timeout_ms`, and turns a failure into a gRPC status. A timeout of 0 means the
/// server's default.
async fn execute_call(guest: &Guest, kind: call::Kind, timeout_ms: u32) -> Result<reply::Kind, Status> {
    match guest.answer(Call { number: 0, timeout_ms, kind: Some(kind) }).await.kind {
        Some(reply::Kind::Failure(failure)) => Err(failure.into()),
        Some(reply) => Ok(reply),
        None => Err(wrong_reply_kind()),
    }
}

/// Takes the permit for one stream, or refuses the stream. `what` and `limit` are for the message of the
/// refusal.
fn acquire_permit(
    permits: &Arc<Semaphore>,
    what: &str,
    limit: usize,
) -> Result<OwnedSemaphorePermit, Status> {
    Arc::clone(permits).try_acquire_owned().map_err(|_| {
        let text = format!("this node is at its limit of {limit} {what}");
        Failure::new(FailureKind::Overloaded, text).into()
    })
}

/// The response that sends `stream` within the memory budget. It holds `permit` until it is dropped.
fn respond<T: Message + 'static>(
    guest: &Guest,
    stream: impl Stream<Item = Result<T, Failure>> + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response<Responses<T>> {
    let messages = stream.map(move |message| {
        // This use moves the permit into the closure, which lives as long as the stream.
        let _held = &permit;
        Ok(message?)
    });
    guest.account().stream(Priority::Normal, Box::pin(messages))
}

/// A write of one operation, with at most one condition.
fn single_write(
    kind: operation::Kind,
    condition: Option<Condition>,
    request_id: Option<RequestId>,
) -> WriteRequest {
    let operations = vec![Operation { kind: Some(kind) }];
    let conditions = condition.into_iter().collect();
    WriteRequest {
        write: Some(Write { conditions, operations, ..Write::default() }),
        request: request_id,
        turn: None,
        can_wait: false,
        waits_for_locks: false,
    }
}

fn wrong_reply_kind() -> Status {
    Failure::malformed("the node answered with the wrong kind of reply; this is a defect of the node").into()
}

/// The client's timeout from the header `grpc-timeout`; 0 if there is none.
fn timeout_ms<T>(request: &Request<T>) -> u32 {
    let header = request.metadata().get("grpc-timeout").and_then(|value| value.to_str().ok());
    let Some(timeout) = header.and_then(parse_timeout) else { return 0 };
    // A timeout below a millisecond must not become 0, which means "none".
    u32::try_from(timeout.as_millis().max(1)).unwrap_or(u32::MAX)
}

/// Parses a timeout of gRPC: a number, and one letter for its unit. For example, `150m` is 150 milliseconds.
fn parse_timeout(header: &str) -> Option<Duration> {
    let unit_start = header.len().checked_sub(1)?;
    let (digits, unit) = header.split_at_checked(unit_start)?;
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.saturating_mul(3_600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod unit_tests {
    use super::*;

    #[test]
    fn f24_the_time_that_a_client_waits_is_read_from_its_header_or_not_at_all() {
        let read = |header: &str| {
            let mut request = Request::new(());
            request.metadata_mut().insert("grpc-timeout", header.parse().unwrap());
            timeout_ms(&request)
        };
        assert_eq!([read("2S"), read("150m"), read("1u"), read("1H")], [2_000, 150, 1, 3_600_000]);
        assert_eq!(read("99999999H"), u32::MAX);
        // These headers are malformed. The number in the last one is one more than `u64::MAX`.
        for header in ["", "S", "x", "12", "-1S", "1.5S", "18446744073709551616n"] {
            assert_eq!(read(header), 0, "{header}");
        }
        assert_eq!(timeout_ms(&Request::new(())), 0);
    }
}
