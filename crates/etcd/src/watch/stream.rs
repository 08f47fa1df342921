//! A stream of watches. One task serves it, so its responses have one order.
//!
//! Invariant: the answer to a progress request has the node's current revision. It follows all events up to
//! that revision, and precedes all later ones.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Wake as _;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use pentad_keyspace::{Consistency, Keyspace};
use pentad_server::Guest;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::watcher::{Readiness, Watcher};
use crate::errors;
use crate::ranges::range_of;
use crate::revisions::Revisions;
use crate::session::{Session, header};
use crate::wire::{
    Event, WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion, watch_server::Watch,
};

/// The capacity of the queue of responses to the client.
const WAITING_MAX: usize = 64;
/// After a longer response, the stream waits until that queue is empty.
const SHORT_RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The id in a response that concerns the whole stream, or no watch.
const NO_ID: i64 = -1;
/// The events of a fragment, unless a single one is longer.
const FRAGMENT_BYTES_MAX: usize = 1_536 << 10;
/// A gRPC message ends at 2 GiB. This leaves room for the other fields of a response.
const EVENTS_BYTES_MAX: usize = (2 << 30) - 1_024;
/// How often a stream checks its token and the membership of the node.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// An extension of a request: a longer value cancels a watch.
#[derive(Clone, Copy)]
pub(crate) struct ValueBytesMax(pub(crate) usize);

#[tonic::async_trait]
impl Watch for Session {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (metadata, extensions, requests) = request.into_parts();
        let value_bytes_max = extensions.get::<ValueBytesMax>().map_or(usize::MAX, |limit| limit.0);
        let caller = self.admit(&metadata).await?;
        let keys = Arc::clone(&self.member.keys);
        let (responses, sent) = mpsc::channel(WAITING_MAX);
        let (queue, ready) = mpsc::unbounded_channel();
        let mut stream =
            Watches { caller, keys, responses, queue, watchers: HashMap::new(), next_id: 0, value_bytes_max };
        tokio::spawn(async move {
            let responses = stream.responses.clone();
            let served = tokio::select! {
            served = stream.serve(requests, ready) => served,
            () = responses.closed() => Ok(()),
            };
            if let Err(status) = served {
                // The client may have gone.
                drop(responses.send(Err(status)).await);
            }
        });
        self.stream(&metadata, ReceiverStream::new(sent).boxed())
    }
}

/// The watches of one stream.
struct Watches {
    caller: Guest,
    keys: Arc<dyn Keyspace>,
    responses: mpsc::Sender<Result<WatchResponse, Status>>,
    /// Takes the ids of the watches that may have new events.
    queue: mpsc::UnboundedSender<i64>,
    watchers: HashMap<i64, Watcher>,
    next_id: i64,
    value_bytes_max: usize,
}

impl Watches {
    async fn serve(
        &mut self,
        requests: Streaming<WatchRequest>,
        mut ready: mpsc::UnboundedReceiver<i64>,
    ) -> Result<(), Status> {
        // A client may close its side and keep listening.
        let mut requests = requests.fuse();
        let mut checks = tokio::time::interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(request) = requests.next() => match request?.request_union {
                    Some(RequestUnion::CreateRequest(request)) => self.create(request).await?,
                    Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id).await?,
                    Some(RequestUnion::ProgressRequest(_)) => self.report_progress().await?,
                    None => {}
                },
                Some(id) = ready.recv() => {
                    let Some(watcher) = self.watchers.get(&id) else { continue };
                    watcher.readiness.is_queued.store(false, Ordering::SeqCst);
                    self.report(id, self.now()).await?;
                }
                _ = checks.tick(), if !self.watchers.is_empty() => self.check().await?,
            }
        }
    }

    async fn check(&mut self) -> Result<(), Status> {
        if let Err(status) = self.caller.check_watches().map_err(errors::of) {
            for id in Vec::from_iter(self.watchers.keys().copied()) {
                self.fail(id, status.clone()).await?;
            }
        }
        Ok(())
    }

    fn now(&self) -> i64 {
        Revisions::of_node(&self.caller).revision(self.keys.sequence_seen())
    }

    async fn create(&mut self, mut request: WatchCreateRequest) -> Result<(), Status> {
        if request.key.is_empty() {
            request.key = Bytes::from_static(&[0]);
        }
        if !matches!(request.range_end[..], [] | [0]) && request.range_end <= request.key {
            return self.refuse("mvcc: watcher range is empty".to_owned()).await;
        }
        let id = match request.watch_id {
            0 => (self.next_id..)
                .find(|id| !self.watchers.contains_key(id))
                .expect("a stream has fewer watches"),
            id if self.watchers.contains_key(&id) => {
                return self.refuse("mvcc: duplicate watch ID provided on the WatchStream".to_owned()).await;
            }
            id => id,
        };
        let next_id = if request.watch_id == 0 { id + 1 } else { self.next_id };
        let range = range_of(&request.key, &request.range_end)?;
        let now = self.now();
        let readiness = Readiness { id, is_queued: false.into(), queue: self.queue.clone() };
        let opened = match Watcher::open(&self.caller, request, range, now, readiness).await {
            Err(status) if !errors::is_compacted(&status) => return self.refuse(reason(status)?).await,
            opened => opened,
        };
        self.next_id = next_id;
        self.send(id, now, WatchResponse { created: true, ..Default::default() }).await?;
        match opened {
            Ok(watcher) => {
                Arc::clone(&watcher.readiness).wake();
                self.watchers.insert(id, watcher);
                Ok(())
            }
            Err(status) => self.fail(id, status).await,
        }
    }

    async fn refuse(&mut self, cancel_reason: String) -> Result<(), Status> {
        self.send(
            NO_ID,
            self.now(),
            WatchResponse { created: true, canceled: true, cancel_reason, ..Default::default() },
        )
        .await
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        if self.watchers.remove(&id).is_none() {
            return Ok(());
        }
        self.send(id, self.now(), WatchResponse { canceled: true, ..Default::default() }).await
    }

    async fn fail(&mut self, id: i64, status: Status) -> Result<(), Status> {
        self.watchers.remove(&id);
        let mut response = WatchResponse { canceled: true, ..Default::default() };
        if errors::is_compacted(&status) {
            let log = self.keys.status(Consistency::Eventual).await.map_err(errors::of)?;
            let oldest = log.oldest_commit.max(log.oldest_view).unwrap_or(log.sequence);
            response.compact_revision = Revisions::of_node(&self.caller).revision(oldest);
        } else {
            response.cancel_reason = reason(status)?;
        }
        self.send(id, self.now(), response).await
    }

    async fn report_progress(&mut self) -> Result<(), Status> {
        let now = self.now();
        for id in Vec::from_iter(self.watchers.keys().copied()) {
            self.report(id, now).await?;
        }
        // A client resumes after the reported revision, which must not be before the start of a watch.
        match self.watchers.values().map(|watcher| watcher.request.start_revision).max() {
            Some(start) if start <= now => self.send(NO_ID, now, WatchResponse::default()).await,
            _ => Ok(()),
        }
    }

    /// Sends the events of a watch up to the revision `last`.
    async fn report(&mut self, id: i64, last: i64) -> Result<(), Status> {
        while let Some(watcher) = self.watchers.get_mut(&id) {
            let may_fragment = watcher.request.fragment;
            let (at, events) = match watcher.next(&self.caller, &*self.keys, last).await {
                Ok(Some(next)) => next,
                Ok(None) => break,
                Err(status) => return self.fail(id, status).await,
            };
            if !self.can_send(&events, may_fragment) {
                return self.fail(id, errors::events_too_large(at)).await;
            }
            let bytes_max = if may_fragment { FRAGMENT_BYTES_MAX } else { usize::MAX };
            self.send_in_fragments(id, at, events, bytes_max).await?;
        }
        Ok(())
    }

    /// Whether the events of one revision fit into messages, and none of their values is too long for this stream.
    fn can_send(&self, events: &[Event], may_fragment: bool) -> bool {
        let lengths = events.iter().map(|event| prost::encoding::message::encoded_len(11, event));
        let longest_message = if may_fragment { lengths.max().unwrap_or(0) } else { lengths.sum() };
        let mut rows = events.iter().flat_map(|event| event.kv.iter().chain(&event.prev_kv));
        longest_message <= EVENTS_BYTES_MAX && rows.all(|row| row.value.len() <= self.value_bytes_max)
    }

    /// Sends the events of the revision `at`, in responses of up to `bytes_max` bytes or a single longer event.
    async fn send_in_fragments(
        &mut self,
        id: i64,
        at: i64,
        all: Vec<Event>,
        bytes_max: usize,
    ) -> Result<(), Status> {
        let mut events = Vec::new();
        let mut bytes = 0;
        for event in all {
            bytes += event.encoded_len();
            if bytes > bytes_max && !events.is_empty() {
                let events = std::mem::take(&mut events);
                self.send(id, at, WatchResponse { events, fragment: true, ..Default::default() }).await?;
                bytes = event.encoded_len();
            }
            events.push(event);
        }
        self.send(id, at, WatchResponse { events, ..Default::default() }).await
    }

    async fn send(&mut self, watch_id: i64, at: i64, response: WatchResponse) -> Result<(), Status> {
        let response = WatchResponse { header: header(&self.caller, at), watch_id, ..response };
        let is_long = response.encoded_len() > SHORT_RESPONSE_BYTES_MAX;
        let gone = || Status::cancelled("the client has gone");
        self.responses.send(Ok(response)).await.map_err(|_| gone())?;
        if is_long {
            drop(self.responses.reserve_many(WAITING_MAX).await.map_err(|_| gone())?);
        }
        Ok(())
    }
}

/// The reason for cancelling a watch, as Go prints the status. An unavailable node ends the whole stream instead,
/// because clients then resume their watches on another node.
fn reason(status: Status) -> Result<String, Status> {
    match status.code() {
        Code::Unavailable => Err(status),
        code => Ok(format!("rpc error: code = {code:?} desc = {}", status.message())),
    }
}
