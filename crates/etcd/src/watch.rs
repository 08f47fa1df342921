//! Watches: many on one stream, each with an id.
//!
//! Invariant: a watch sends every change of its keys from its first revision on, in order, and all changes of
//! a revision in one message. If the history no longer has them, it is cancelled and says so.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use pentad_cluster_backend::Guest;
use pentad_keyspace::{self as keyspace, At, Change, Consistency, ErrorKind, KeyRange, Keyspace};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::errors;
use crate::ranges::{filter_of, range_of};
use crate::rows::{row, view_at};
use crate::session::{Session, header, header_now, revision, sequence};
use crate::wire::event::EventType;
use crate::wire::watch_create_request::FilterType;
use crate::wire::watch_request::RequestUnion;
use crate::wire::{Event, KeyValue, WatchCreateRequest, WatchRequest, WatchResponse, watch_server::Watch};

/// The capacity of the queue of messages to the client.
const WAITING_MAX: usize = 64;
/// The id under which progress of a whole stream is sent.
const ALL: i64 = -1;

type Messages = mpsc::Sender<Result<WatchResponse, Status>>;

/// A watch of a stream.
struct Watching {
    task: JoinHandle<()>,
    /// Everything up to this revision was sent.
    sent: Arc<AtomicI64>,
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[tonic::async_trait]
impl Watch for Session {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = self.caller(&request).await?;
        let (messages, sent) = mpsc::channel(WAITING_MAX);
        tokio::spawn(listen(caller, Arc::clone(&self.unchecked), request.into_inner(), messages));
        Ok(Response::new(Box::pin(ReceiverStream::new(sent))))
    }
}

/// Follows the requests of a stream until the client ends it.
async fn listen(
    caller: Guest,
    unchecked: Arc<dyn Keyspace>,
    mut requests: Streaming<WatchRequest>,
    messages: Messages,
) {
    let mut watches: HashMap<i64, Watching> = HashMap::new();
    let mut next_id = 0;
    while let Some(Ok(request)) = requests.next().await {
        let answer = match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let id = match create.watch_id {
                    0 => {
                        while watches.contains_key(&next_id) {
                            next_id += 1;
                        }
                        // An id is not used again after a cancellation.
                        next_id += 1;
                        next_id - 1
                    }
                    id => id,
                };
                if let Entry::Vacant(place) = watches.entry(id) {
                    let sent = Arc::new(AtomicI64::new(0));
                    let (answered, answer) = oneshot::channel::<()>();
                    let watch = watch(
                        caller.clone(),
                        Arc::clone(&unchecked),
                        id,
                        create,
                        Arc::clone(&sent),
                        messages.clone(),
                        answered,
                    );
                    place.insert(Watching { task: tokio::spawn(watch), sent });
                    // Clients match the ids to their requests by the order of the answers.
                    drop(answer.await);
                    None
                } else {
                    Some(refused(&caller, ALL, "mvcc: duplicate watch ID provided on the WatchStream"))
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                watches.remove(&cancel.watch_id).map(|_| WatchResponse {
                    header: header_now(&caller),
                    watch_id: cancel.watch_id,
                    canceled: true,
                    ..WatchResponse::default()
                })
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                let sent = watches.values().map(|watch| watch.sent.load(Ordering::Acquire)).min();
                // Report no progress while a watch has not begun: it may be about to send an older event.
                sent.filter(|sent| (1..i64::MAX).contains(sent)).map(|sent| WatchResponse {
                    header: header(&caller, sent),
                    watch_id: ALL,
                    ..WatchResponse::default()
                })
            }
            None => None,
        };
        if let Some(answer) = answer
            && messages.send(Ok(answer)).await.is_err()
        {
            return;
        }
    }
    // A client may close its side and keep listening.
    messages.closed().await;
}

fn refused(caller: &Guest, watch_id: i64, why: &str) -> WatchResponse {
    WatchResponse {
        header: header_now(caller),
        watch_id,
        created: true,
        canceled: true,
        cancel_reason: why.to_owned(),
        ..WatchResponse::default()
    }
}

/// Runs a watch. Drops `answered` when its first message is queued.
async fn watch(
    caller: Guest,
    unchecked: Arc<dyn Keyspace>,
    id: i64,
    create: WatchCreateRequest,
    sent: Arc<AtomicI64>,
    messages: Messages,
    answered: oneshot::Sender<()>,
) {
    let range = match range_of(&create.key, &create.range_end) {
        Ok(range) => range,
        Err(status) => {
            drop(messages.send(Ok(refused(&caller, id, status.message()))).await);
            return;
        }
    };
    let mut unanswered = Some(answered);
    let end = Watcher { caller, unchecked, id, create, range, sent: Arc::clone(&sent), messages }
        .run(&mut unanswered)
        .await;
    // A watch that has ended does not hold back the progress of the stream.
    sent.store(i64::MAX, Ordering::Release);
    if let Some(last) = end {
        // The client may have gone.
        drop(last.0.send(Ok(last.1)).await);
    }
}

/// A running watch.
struct Watcher {
    caller: Guest,
    unchecked: Arc<dyn Keyspace>,
    id: i64,
    create: WatchCreateRequest,
    range: KeyRange,
    sent: Arc<AtomicI64>,
    messages: Messages,
}

impl Watcher {
    /// Sends changes; returns the message that ends the watch, if the client is still there.
    async fn run(self, unanswered: &mut Option<oneshot::Sender<()>>) -> Option<(Messages, WatchResponse)> {
        let first = self.create.start_revision;
        let now = revision(self.caller.status().applied_sequence);
        // A watch of a future revision begins with the next one, and skips the events that are too early.
        // Revision 1 has no commit.
        let from = Some(sequence(if (1..=now).contains(&first) { first.max(2) } else { now + 1 }));
        let (filter, previous) = (filter_of(&self.range), self.create.prev_kv);
        let mut wanted = keyspace::WatchRequest { filter, from, previous, skip_lost: false };
        loop {
            let mut watching = match self.caller.keyspace().watch(wanted.clone()).await {
                Ok(watching) => watching,
                Err(error) if error.kind() == ErrorKind::NotRetained => {
                    if unanswered.is_some() && !self.send(self.created(now)).await {
                        return None;
                    }
                    return Some(self.compacted().await);
                }
                Err(error) => {
                    let refused = refused(&self.caller, self.id, errors::of(error).message());
                    return Some((self.messages, refused));
                }
            };
            if unanswered.is_some() && !self.send(self.created(now)).await {
                return None;
            }
            *unanswered = None;
            let begun = Ok(keyspace::Event::Progress(watching.resume_at()));
            let mut reported = stream::iter([begun]).chain(&mut watching);
            while let Some(event) = reported.next().await {
                let is_progress = matches!(event, Ok(keyspace::Event::Progress(_)));
                let (at, events) = match event {
                    Ok(keyspace::Event::Progress(next)) => (revision(next.saturating_sub(1)), Vec::new()),
                    Ok(keyspace::Event::Commit(commit)) if revision(commit.sequence) < first => {
                        (revision(commit.sequence), Vec::new())
                    }
                    Ok(keyspace::Event::Commit(commit)) => {
                        let at = revision(commit.sequence);
                        let Ok(events) = self.events(at, commit.changes).await else {
                            return Some(self.compacted().await);
                        };
                        (at, events)
                    }
                    Ok(keyspace::Event::Expired { key, sequence, .. }) => {
                        let is_wanted = self.wanted(EventType::Delete) && self.range.holds(&key);
                        let at = revision(sequence);
                        (at, Vec::from_iter(is_wanted.then(|| deleted(key, at, None))))
                    }
                    Err(error) if error.kind() != ErrorKind::NotRetained => break,
                    Ok(keyspace::Event::Lost(_)) | Err(_) => return Some(self.compacted().await),
                };
                let is_sent = !events.is_empty() || (is_progress && self.create.progress_notify);
                if is_sent && !self.send(WatchResponse { events, ..self.response(at) }).await {
                    return None;
                }
                self.sent.fetch_max(at, Ordering::Release);
            }
            // The node has replaced its store, or is shutting down. The watch resumes at the same revision.
            wanted.from = Some(watching.resume_at());
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    async fn send(&self, response: WatchResponse) -> bool {
        self.messages.send(Ok(response)).await.is_ok()
    }

    fn response(&self, at: i64) -> WatchResponse {
        WatchResponse { header: header(&self.caller, at), watch_id: self.id, ..WatchResponse::default() }
    }

    fn created(&self, at: i64) -> WatchResponse {
        WatchResponse { created: true, ..self.response(at) }
    }

    /// Reports that the watch's revision has been compacted.
    async fn compacted(self) -> (Messages, WatchResponse) {
        let status = self.unchecked.status(Consistency::Eventual).await.ok();
        let now = self.caller.status().applied_sequence;
        let oldest = status.and_then(|status| status.oldest_commit).unwrap_or(now);
        let compact_revision = revision(oldest);
        let response = WatchResponse { canceled: true, compact_revision, ..self.response(compact_revision) };
        (self.messages, response)
    }

    fn wanted(&self, kind: EventType) -> bool {
        let refused = match kind {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        !self.create.filters.contains(&refused.into())
    }

    /// The events of a revision, with the revisions and the lease of each key.
    async fn events(&self, at: i64, changes: Vec<Change>) -> Result<Vec<Event>, Status> {
        let mut events = Vec::with_capacity(changes.len());
        for change in changes.into_iter().filter(|change| self.range.holds(&change.key)) {
            let before = match change.previous {
                Some(value) => Some(described(&*self.unchecked, at - 1, &change.key, value).await?),
                None => None,
            };
            let event = match change.value {
                Some(value) if self.wanted(EventType::Put) => Event {
                    r#type: EventType::Put.into(),
                    kv: Some(described(&*self.unchecked, at, &change.key, value).await?),
                    prev_kv: before,
                },
                None if self.wanted(EventType::Delete) => deleted(change.key, at, before),
                _ => continue,
            };
            events.push(event);
        }
        Ok(events)
    }
}

fn deleted(key: Bytes, at: i64, prev_kv: Option<KeyValue>) -> Event {
    let row = KeyValue { key, mod_revision: at, ..KeyValue::default() };
    Event { r#type: EventType::Delete.into(), kv: Some(row), prev_kv }
}

/// The row of a key at a revision.
async fn described(keyspace: &dyn Keyspace, at: i64, key: &Bytes, value: Bytes) -> Result<KeyValue, Status> {
    // Usually the key has not changed since.
    let present = keyspace.view(At::Now(Consistency::Eventual)).await.map_err(errors::of)?;
    let row = match row(&*present, key).await? {
        Some(row) if row.mod_revision <= at => Some(row),
        _ => row(&*view_at(keyspace, &present, at).await?, key).await?,
    };
    Ok(row.unwrap_or(KeyValue {
        key: key.clone(),
        value,
        create_revision: at,
        mod_revision: at,
        version: 1,
        lease: 0,
    }))
}
