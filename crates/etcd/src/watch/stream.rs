//! etcd's Watch call: one gRPC stream, on which a client creates and cancels any number of watches.
//!
//! One task serves the stream, so its responses have one order. Each watch is a `Watcher`, which reads the
//! log of the store. The loop in `Watches::serve` waits for three things:
//!
//! 1. A request of the client: create a watch, cancel a watch, or report the progress of all watches.
//! 2. The id of a watch that may have new events. The watcher's waker, its `Readiness`, queues that id.
//! 3. A timer, to check that the client's token is still valid and that the node is still a member.
//!
//! A watch can end in three ways while the stream goes on. `refuse` rejects a create request, `cancel`
//! follows the client's wish, and `fail` ends a confirmed watch after an error. An `Err` from any method of
//! `Watches` is different: it ends the whole stream.
//!
//! Invariant: the answer to a progress request has the node's current revision. It follows all events up to
//! that revision, and precedes all later ones. The request gets no answer if the stream has no watch, or has
//! one that starts at a future revision.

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

use super::cursor::Readiness;
use super::unsent_events::UnsentEvents;
use super::watcher::{Report, Watcher};
use crate::errors;
use crate::ranges::range_of;
use crate::revisions::Revisions;
use crate::session::{Session, header};
use crate::wire::{
    Event, WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion, watch_server::Watch,
};

/// The capacity of the queue of responses to the client.
const WAITING_MAX: usize = 64;
/// After a longer response, the stream waits until the queue of responses is empty. So long responses do not
/// pile up for a slow client.
const SHORT_RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The id in a response that concerns the whole stream, or no watch.
const NO_ID: i64 = -1;
/// How often a stream checks its token and the membership of the node.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// An extension that the JSON gateway adds to its requests. A value with more bytes than this cancels its
/// watch.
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
        let value_bytes_max =
            extensions.get::<ValueBytesMax>().map_or(usize::MAX, |&ValueBytesMax(bytes)| bytes);
        let caller = self.admit(&metadata).await?;
        let keys = Arc::clone(&self.member.keys);
        let (responses, response_receiver) = mpsc::channel(WAITING_MAX);
        let (ready_sender, ready_ids) = mpsc::unbounded_channel();
        let watches = Watches {
            caller,
            keys,
            responses,
            ready_sender,
            watchers: HashMap::new(),
            next_id: 0,
            value_bytes_max,
        };
        tokio::spawn(watches.run(requests, ready_ids));
        self.stream(&metadata, ReceiverStream::new(response_receiver).boxed())
    }
}

/// The watches of one stream.
struct Watches {
    /// The authenticated client.
    caller: Guest,
    /// The main keyspace, without token checks.
    keys: Arc<dyn Keyspace>,
    responses: mpsc::Sender<Result<WatchResponse, Status>>,
    /// Each watcher gets a clone, and sends its id here when it may have new events.
    ready_sender: mpsc::UnboundedSender<i64>,
    watchers: HashMap<i64, Watcher>,
    /// Where the search for an unused id begins, if a client lets the node choose the id.
    next_id: i64,
    value_bytes_max: usize,
}

impl Watches {
    /// The task of the stream. It ends when the client has gone, or with an error as the last response.
    async fn run(mut self, requests: Streaming<WatchRequest>, ready_ids: mpsc::UnboundedReceiver<i64>) {
        let responses = self.responses.clone();
        let served = tokio::select! {
            served = self.serve(requests, ready_ids) => served,
            () = responses.closed() => Ok(()),
        };
        if let Err(status) = served {
            // The client may have gone.
            drop(responses.send(Err(status)).await);
        }
    }

    /// Handles requests and sends events. Returns only with an error that ends the whole stream.
    async fn serve(
        &mut self,
        requests: Streaming<WatchRequest>,
        mut ready_ids: mpsc::UnboundedReceiver<i64>,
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
                Some(id) = ready_ids.recv() => {
                    let Some(watcher) = self.watchers.get(&id) else { continue };
                    // Clear the flag before the read, so that an event during the read queues the id again.
                    watcher.cursor.readiness.is_queued.store(false, Ordering::SeqCst);
                    self.report(id, self.current_revision()).await?;
                }
                _ = checks.tick(), if !self.watchers.is_empty() => self.check().await?,
            }
        }
    }

    /// Cancels all watches if the token is no longer valid, or if the node will get no further commits.
    async fn check(&mut self) -> Result<(), Status> {
        if let Err(status) = self.caller.check_watches().map_err(errors::of) {
            for id in Vec::from_iter(self.watchers.keys().copied()) {
                self.fail(id, status.clone()).await?;
            }
        }
        Ok(())
    }

    /// The newest revision that this node has seen.
    fn current_revision(&self) -> i64 {
        Revisions::of_node(&self.caller).revision(self.keys.sequence_seen())
    }

    /// Opens a watch and confirms it to the client, or refuses it.
    async fn create(&mut self, mut request: WatchCreateRequest) -> Result<(), Status> {
        // An empty key stands for the lowest key, which is one zero byte.
        if request.key.is_empty() {
            request.key = Bytes::from_static(&[0]);
        }
        // An empty `range_end` means a single key, and a zero byte means that the range has no end.
        let has_end_key = !matches!(request.range_end[..], [] | [0]);
        if has_end_key && request.range_end <= request.key {
            return self.refuse("mvcc: watcher range is empty".to_owned()).await;
        }
        let is_id_automatic = request.watch_id == 0;
        if !is_id_automatic && self.watchers.contains_key(&request.watch_id) {
            return self.refuse("mvcc: duplicate watch ID provided on the WatchStream".to_owned()).await;
        }
        let id = if is_id_automatic { self.unused_id() } else { request.watch_id };

        let range = range_of(&request.key, &request.range_end)?;
        let now = self.current_revision();
        let readiness = Readiness { id, is_queued: false.into(), queue: self.ready_sender.clone() };
        // A watch of a compacted revision is first confirmed, and then cancelled. Any other error refuses it.
        let opened = match Watcher::open(&self.caller, request, range, now, readiness).await {
            Err(status) if !errors::is_compacted(&status) => return self.refuse(reason(status)?).await,
            opened => opened,
        };
        if is_id_automatic {
            self.next_id = id + 1;
        }
        self.send(id, now, WatchResponse { created: true, ..Default::default() }).await?;
        match opened {
            Ok(watcher) => {
                // Queue the id, so that the loop reads the watcher for the first time.
                Arc::clone(&watcher.cursor.readiness).wake();
                self.watchers.insert(id, watcher);
                Ok(())
            }
            Err(status) => self.fail(id, status).await,
        }
    }

    fn unused_id(&self) -> i64 {
        (self.next_id..).find(|id| !self.watchers.contains_key(id)).expect("a stream has fewer watches")
    }

    /// Answers a create request with a refusal, which is a response that is both `created` and `canceled`.
    async fn refuse(&mut self, cancel_reason: String) -> Result<(), Status> {
        let response = WatchResponse { created: true, canceled: true, cancel_reason, ..Default::default() };
        self.send(NO_ID, self.current_revision(), response).await
    }

    /// Cancels a watch at the request of the client. An unknown id gets no answer.
    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        if self.watchers.remove(&id).is_none() {
            return Ok(());
        }
        self.send(id, self.current_revision(), WatchResponse { canceled: true, ..Default::default() }).await
    }

    /// Cancels a watch because of an error. If its history was compacted, the response names the oldest
    /// revision at which a new watch can start. Otherwise the response has the error as its reason.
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
        self.send(id, self.current_revision(), response).await
    }

    /// Answers a progress request: sends the events of all watches up to the current revision, and then that
    /// revision.
    async fn report_progress(&mut self) -> Result<(), Status> {
        let now = self.current_revision();
        for id in Vec::from_iter(self.watchers.keys().copied()) {
            self.report(id, now).await?;
        }
        // A client resumes its watches after the reported revision. So there is no answer while a watch
        // starts at a later revision.
        match self.watchers.values().map(|watcher| watcher.request.start_revision).max() {
            Some(start) if start <= now => self.send(NO_ID, now, WatchResponse::default()).await,
            _ => Ok(()),
        }
    }

    /// Sends the events of a watch up to `last_revision`. If the watch cannot go on, this cancels it with
    /// `fail`, and the result is normally still `Ok`.
    ///
    /// A watcher is never idle within a revision, so no other response comes between two fragments.
    async fn report(&mut self, id: i64, last_revision: i64) -> Result<(), Status> {
        let mut unsent = UnsentEvents::default();
        while let Some(watcher) = self.watchers.get_mut(&id) {
            let may_fragment = watcher.request.fragment;
            let next = watcher.next(&self.caller, &*self.keys, last_revision).await;
            let Report { revision, events, is_continued } = match next {
                Ok(Some(report)) => report,
                Ok(None) => break,
                Err(status) => return self.fail(id, status).await,
            };
            for event in events {
                if may_fragment && let Some(fragment) = unsent.take_fragment_before(&event) {
                    self.send(id, revision, fragment).await?;
                }
                let values_fit = self.values_fit(&event);
                unsent.push(event);
                if !values_fit || !unsent.fit_into_response() {
                    return self.fail(id, errors::events_too_large(revision)).await;
                }
            }
            if !is_continued {
                self.send(id, revision, unsent.take_response()).await?;
            }
        }
        Ok(())
    }

    /// Whether no value of `event` is too long for this stream.
    fn values_fit(&self, event: &Event) -> bool {
        event.kv.iter().chain(&event.prev_kv).all(|row| row.value.len() <= self.value_bytes_max)
    }

    /// Queues a response of the watch `watch_id`, with `revision` in its header.
    async fn send(&mut self, watch_id: i64, revision: i64, response: WatchResponse) -> Result<(), Status> {
        let response = WatchResponse { header: header(&self.caller, revision), watch_id, ..response };
        let is_long = response.encoded_len() > SHORT_RESPONSE_BYTES_MAX;
        let gone = || Status::cancelled("the client has gone");
        self.responses.send(Ok(response)).await.map_err(|_| gone())?;
        if is_long {
            // All slots of the queue can be reserved only when the queue is empty.
            drop(self.responses.reserve_many(WAITING_MAX).await.map_err(|_| gone())?);
        }
        Ok(())
    }
}

/// The reason for cancelling a watch: the status, as Go prints it. If the node is unavailable, this returns
/// the status as an error, which ends the whole stream. Clients then resume their watches on another node.
fn reason(status: Status) -> Result<String, Status> {
    match status.code() {
        Code::Unavailable => Err(status),
        code => Ok(format!("rpc error: code = {code:?} desc = {}", status.message())),
    }
}
