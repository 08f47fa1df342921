//! The service `Keys`: translates each method into one call.
//!
//! Invariant: a method offers nothing beyond its call. A refusal is a gRPC status with the failure in its
//! details.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_protocol::wire::complete::keys_server::Keys;
use pentad_protocol::wire::complete::{
    BatchRequest, BatchResponse, Call, Calls, CompareAndSwapRequest, Condition, Delete, DeleteRequest,
    DescribeRequest, DescribeResponse, ExtentRequest, ExtentResponse, GetMultiRequest, GetMultiResponse,
    GetRequest, GetResponse, Increment, IncrementRequest, NewestFirstRequest, NewestFirstResponse, Nothing,
    Operation, Put, PutRequest, RangeRequest, RangeResponse, Replies, Reply, RequestId, WatchRequest,
    WatchResponse, WatchWithinRequest, Write, WriteRequest, WriteResult, call, condition, operation, reply,
};
use pentad_protocol::{Failure, FailureKind};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status, Streaming};

use super::exchange::{Handler, exchange};
use super::long_changes::fit_into_messages;
use crate::accounts::{Arrivals, Extension, Priority};
use crate::error::failure;
use crate::guest::{Guest, HeldTurns, HeldViews, ViewLimits};
use crate::limits::Limits;
use crate::telemetry::name_of;

/// Maximum number of concurrent listings by age on a node. Each reads the whole log first, and needs 24 bytes
/// of memory for every entry.
const LISTINGS_MAX: usize = 4;

pub(super) struct KeysService {
    watches_max: usize,
    watches: Arc<Semaphore>,
    listings: Arc<Semaphore>,
    views: ViewLimits,
}

/// The client that the router has admitted.
fn guest_of<T>(request: &Request<T>) -> Guest {
    request.extensions().get().cloned().expect("the router admits every request to this service")
}

/// A client, and the views and the turns that it holds on one stream.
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
        let text = match group_id {
            0 if cluster_id.is_empty() || *cluster_id == me.cluster_id => return Ok(()),
            0 => format!("the node at {} belongs to another cluster", me.address),
            _ => format!("there is no group {group_id} on this node"),
        };
        Err(failure(FailureKind::Mismatch, text))
    }

    fn call(&self, call: Call) -> BoxFuture<'static, Reply> {
        let name = call.kind.as_ref().map_or("", name_of);
        let account = Arc::clone(self.guest.account());
        let reply = self.answer(call);
        Box::pin(async move {
            let _call = account.begin_call(name, 1);
            reply.await
        })
    }
}

impl Session {
    fn answer(&self, call: Call) -> BoxFuture<'static, Reply> {
        // The unit tests play a node of the first release.
        #[cfg(test)]
        let call = Call { kind: call.kind.filter(|kind| !matches!(kind, call::Kind::View(_))), ..call };
        let (number, view) = match call {
            Call { number, kind: Some(call::Kind::View(view)), .. } => (number, view),
            Call { kind: Some(call::Kind::Turn(_)), .. } => {
                return Arc::clone(&self.turns).answer(call).boxed();
            }
            call => {
                let guest = Arc::clone(&self.guest);
                return async move { guest.answer(call).await }.boxed();
            }
        };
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

    fn session<T>(&self, request: &Request<T>) -> Box<Session> {
        let guest = Arc::new(guest_of(request));
        Box::new(Session {
            guest: Arc::clone(&guest),
            views: HeldViews::new(self.views.clone()),
            turns: HeldTurns::new(guest),
        })
    }

    /// Executes a read, and reserves the memory for its response.
    async fn read<T: Message + Clone, R: Message>(
        &self,
        request: Request<T>,
        kind: fn(T) -> call::Kind,
        response_of: fn(reply::Kind) -> Option<R>,
    ) -> Result<Response<R>, Status> {
        let guest = guest_of(&request);
        let timeout_ms = timeout_ms(&request);
        let read = || async {
            let reply = answer(&guest, kind(request.get_ref().clone()), timeout_ms).await?;
            response_of(reply).map(Response::new).ok_or_else(wrong_reply_kind)
        };
        guest.account().read(read).await
    }

    async fn watch_in(
        &self,
        guest: Guest,
        namespace: String,
        request: WatchRequest,
        in_pieces: bool,
    ) -> Result<Response<Responses<WatchResponse>>, Status> {
        let permit = acquire_permit(&self.watches, "watches", self.watches_max)?;
        let stream = fit_into_messages(guest.watch(&namespace, request).await?, in_pieces);
        Ok(respond(&guest, stream, permit))
    }

    async fn write<T: Message>(
        &self,
        request: Request<T>,
        parts: impl FnOnce(T) -> WriteRequest,
    ) -> Result<Response<WriteResult>, Status> {
        let guest = guest_of(&request);
        let timeout_ms = timeout_ms(&request);
        match answer(&guest, call::Kind::Write(parts(request.into_inner())), timeout_ms).await? {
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
        let response_of = |reply| if let reply::Kind::Get(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::Get, response_of).await
    }

    async fn get_multi(
        &self,
        request: Request<GetMultiRequest>,
    ) -> Result<Response<GetMultiResponse>, Status> {
        let response_of = |reply| if let reply::Kind::GetMulti(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::GetMulti, response_of).await
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |PutRequest { key, value, expiry, request }| {
            operation(operation::Kind::Put(Put { key, value, expiry }), None, request)
        })
        .await
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |DeleteRequest { key, request }| {
            operation(operation::Kind::Delete(Delete { key }), None, request)
        })
        .await
    }

    async fn compare_and_swap(
        &self,
        request: Request<CompareAndSwapRequest>,
    ) -> Result<Response<WriteResult>, Status> {
        self.write(request, |CompareAndSwapRequest { key, expected, value, request }| {
            let expect = expected.map_or(condition::Expect::Absent(Nothing {}), condition::Expect::Value);
            let condition = Condition { key: key.clone(), expect: Some(expect) };
            operation(operation::Kind::Put(Put { key, value, expiry: None }), Some(condition), request)
        })
        .await
    }

    async fn increment(&self, request: Request<IncrementRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |IncrementRequest { key, delta, request }| {
            operation(operation::Kind::Increment(Increment { key, delta }), None, request)
        })
        .await
    }

    async fn transact(&self, request: Request<WriteRequest>) -> Result<Response<WriteResult>, Status> {
        self.write(request, |write| write).await
    }

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let response_of = |reply| if let reply::Kind::Range(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::Range, response_of).await
    }

    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let response_of = |reply| if let reply::Kind::Describe(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::Describe, response_of).await
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let guest = guest_of(&request);
        self.watch_in(guest, String::new(), request.into_inner(), false).await
    }

    async fn watch_within(
        &self,
        request: Request<WatchWithinRequest>,
    ) -> Result<Response<Self::WatchWithinStream>, Status> {
        let guest = guest_of(&request);
        let WatchWithinRequest { namespace, watch, in_pieces } = request.into_inner();
        self.watch_in(guest, namespace, watch.unwrap_or_default(), in_pieces).await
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
        let waits_ms = timeout_ms(&request);
        let handler = self.session(&request);
        let mut call = request.into_inner();
        if call.timeout_ms == 0 {
            call.timeout_ms = waits_ms;
        }
        let is_write = call.kind.as_ref().is_some_and(call::Kind::is_write);
        let reply = handler.answer(call).await;
        match reply.kind {
            Some(reply::Kind::Failure(failure)) => Err(failure.into()),
            _ => {
                let mut memory = handler.guest.account().reservation();
                let reserved = memory.resize(reply.encoded_len()).await;
                reserved.map_err(|failure| Failure { outcome_unknown: is_write, ..failure })?;
                Ok(memory.cover(Response::new(reply)))
            }
        }
    }

    async fn batch(&self, request: Request<BatchRequest>) -> Result<Response<BatchResponse>, Status> {
        let response_of = |reply| if let reply::Kind::Batch(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::Batch, response_of).await
    }

    async fn extent(&self, request: Request<ExtentRequest>) -> Result<Response<ExtentResponse>, Status> {
        let response_of = |reply| if let reply::Kind::Extent(it) = reply { Some(it) } else { None };
        self.read(request, call::Kind::Extent, response_of).await
    }

    async fn exchange(
        &self,
        mut request: Request<Streaming<Calls>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let handler = self.session(&request);
        let arrivals: Arrivals =
            Extension::take(request.extensions_mut()).expect("the router reads this stream");
        let replies = exchange(handler, arrivals.into_stream().boxed());
        Ok(guest_of(&request).account().stream(Priority::Urgent, replies.boxed()))
    }
}

/// Executes one call, within the time that its client waits.
async fn answer(guest: &Guest, kind: call::Kind, timeout_ms: u32) -> Result<reply::Kind, Status> {
    match guest.answer(Call { number: 0, timeout_ms, kind: Some(kind) }).await.kind {
        Some(reply::Kind::Failure(failure)) => Err(failure.into()),
        Some(reply) => Ok(reply),
        None => Err(wrong_reply_kind()),
    }
}

/// Reserves one of the limited streams of this kind.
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

type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// A stream that holds its permit.
fn respond<T: Message + 'static>(
    guest: &Guest,
    stream: impl Stream<Item = Result<T, Failure>> + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response<Responses<T>> {
    let messages = stream.map(move |message| {
        let _held = &permit;
        Ok(message?)
    });
    guest.account().stream(Priority::Normal, Box::pin(messages))
}

/// A write of one operation, with at most one condition.
fn operation(
    kind: operation::Kind,
    condition: Option<Condition>,
    request: Option<RequestId>,
) -> WriteRequest {
    let operations = vec![Operation { kind: Some(kind) }];
    let conditions = condition.into_iter().collect();
    WriteRequest {
        write: Some(Write { conditions, operations, ..Write::default() }),
        request,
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
    let time = header.and_then(|header| {
        let (number, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
        let number: u64 = number.parse().ok()?;
        Some(match unit {
            "H" => Duration::from_secs(number.saturating_mul(3_600)),
            "M" => Duration::from_secs(number.saturating_mul(60)),
            "S" => Duration::from_secs(number),
            "m" => Duration::from_millis(number),
            "u" => Duration::from_micros(number),
            "n" => Duration::from_nanos(number),
            _ => return None,
        })
    });
    time.map_or(0, |time| u32::try_from(time.as_millis().max(1)).unwrap_or(u32::MAX))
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
        for header in ["", "S", "x", "12", "-1S", "1.5S", "18446744073709551616n"] {
            assert_eq!(read(header), 0, "{header}");
        }
        assert_eq!(timeout_ms(&Request::new(())), 0);
    }
}
