//! Watches: many on one stream, each with an id.
//!
//! Invariant: a watch sends every change of its keys from its first revision on, in order, and all changes of a revision in one message. If
//! the history no longer has them, it is cancelled and says so.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use pentad_client::FailureKind;
use pentad_client::wire::{Change, WatchRequest as Wanted, watch_request::Filter, watch_response};
use pentad_cluster_backend::Guest;
use pentad_engine::Store;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::fault;
use crate::rows::{Span, View};
use crate::session::{Session, header, header_now, replica, revision, sequence};
use crate::wire::event::EventType;
use crate::wire::watch_create_request::FilterType;
use crate::wire::watch_request::RequestUnion;
use crate::wire::{Event, KeyValue, WatchCreateRequest, WatchRequest, WatchResponse, watch_server::Watch};

/// Messages that wait for the client.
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
        let guest = self.guest(&request).await?;
        let (messages, sent) = mpsc::channel(WAITING_MAX);
        tokio::spawn(listen(guest, request.into_inner(), messages));
        Ok(Response::new(Box::pin(ReceiverStream::new(sent))))
    }
}

/// Follows the requests of a stream until the client ends it.
async fn listen(guest: Guest, mut requests: Streaming<WatchRequest>, messages: Messages) {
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
                    let watch =
                        watch(guest.clone(), id, create, Arc::clone(&sent), messages.clone(), answered);
                    place.insert(Watching { task: tokio::spawn(watch), sent });
                    // Clients match the ids to their requests by the order of the answers.
                    drop(answer.await);
                    None
                } else {
                    Some(refused(&guest, ALL, "mvcc: duplicate watch ID provided on the WatchStream"))
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                watches.remove(&cancel.watch_id).map(|_| WatchResponse {
                    header: header_now(&guest),
                    watch_id: cancel.watch_id,
                    canceled: true,
                    ..WatchResponse::default()
                })
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                let sent = watches.values().map(|watch| watch.sent.load(Ordering::Acquire)).min();
                // Silence where a watch has not begun: it may be about to send something older.
                sent.filter(|sent| (1..i64::MAX).contains(sent)).map(|sent| WatchResponse {
                    header: header(&guest, sent),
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

fn refused(guest: &Guest, watch_id: i64, why: &str) -> WatchResponse {
    WatchResponse {
        header: header_now(guest),
        watch_id,
        created: true,
        canceled: true,
        cancel_reason: why.to_owned(),
        ..WatchResponse::default()
    }
}

/// Runs a watch. Drops `answered` when its first message is queued.
async fn watch(
    guest: Guest,
    id: i64,
    create: WatchCreateRequest,
    sent: Arc<AtomicI64>,
    messages: Messages,
    answered: oneshot::Sender<()>,
) {
    let span = match Span::new(&create.key, &create.range_end) {
        Ok(span) => span,
        Err(status) => {
            drop(messages.send(Ok(refused(&guest, id, status.message()))).await);
            return;
        }
    };
    let mut unanswered = Some(answered);
    let end =
        Watcher { guest, id, create, span, sent: Arc::clone(&sent), messages }.run(&mut unanswered).await;
    // A watch that has ended does not hold back the progress of the stream.
    sent.store(i64::MAX, Ordering::Release);
    if let Some(last) = end {
        // The client may have gone.
        drop(last.0.send(Ok(last.1)).await);
    }
}

/// One watch at work.
struct Watcher {
    guest: Guest,
    id: i64,
    create: WatchCreateRequest,
    span: Span,
    sent: Arc<AtomicI64>,
    messages: Messages,
}

impl Watcher {
    /// Sends changes; returns the message that ends the watch, if the client is still there.
    async fn run(self, unanswered: &mut Option<oneshot::Sender<()>>) -> Option<(Messages, WatchResponse)> {
        let first = self.create.start_revision;
        let now = revision(self.guest.status().applied_sequence);
        // A watch of a future revision begins with the next one, and skips the events that are too early.
        // Revision 1 has no commit.
        let from = Some(sequence(if (1..=now).contains(&first) { first.max(2) } else { now + 1 }));
        let filter = match self.span.only() {
            Some(key) => Some(Filter::Key(key.clone())),
            None => Some(self.span.prefix()).filter(|prefix| !prefix.is_empty()).map(Filter::Prefix),
        };
        let mut wanted = Wanted { filter, from, previous: self.create.prev_kv, ..Wanted::default() };
        let mut events = Vec::new();
        loop {
            let mut watching = match self.guest.watch("", wanted.clone()).await {
                Ok(watching) => watching,
                Err(failure) if failure.kind() == FailureKind::Pruned => {
                    if unanswered.is_some() && !self.send(self.created(now)).await {
                        return None;
                    }
                    return Some(self.compacted().await);
                }
                Err(failure) => {
                    let refused = refused(&self.guest, self.id, fault::of(failure).message());
                    return Some((self.messages, refused));
                }
            };
            if unanswered.is_some() && !self.send(self.created(now)).await {
                return None;
            }
            *unanswered = None;
            while let Some(Ok(message)) = watching.next().await {
                match message.event {
                    Some(
                        watch_response::Event::WatchingFrom(next) | watch_response::Event::ToldBefore(next),
                    ) => {
                        wanted.from = Some(next);
                        self.sent.store(revision(next.saturating_sub(1)), Ordering::Release);
                        if self.create.progress_notify
                            && !self.send(self.response(revision(next.saturating_sub(1)))).await
                        {
                            return None;
                        }
                    }
                    Some(watch_response::Event::ResumeAt(_)) => return Some(self.compacted().await),
                    Some(watch_response::Event::Commit(commit)) => {
                        let at = revision(commit.sequence);
                        if at >= first {
                            match self.events(at, commit.changes).await {
                                Ok(more) => events.extend(more),
                                Err(_) => return Some(self.compacted().await),
                            }
                        }
                        if commit.is_continued {
                            continue;
                        }
                        wanted.from = Some(commit.sequence + 1);
                        let events = std::mem::take(&mut events);
                        if !events.is_empty()
                            && !self.send(WatchResponse { events, ..self.response(at) }).await
                        {
                            return None;
                        }
                        self.sent.store(at, Ordering::Release);
                    }
                    Some(watch_response::Event::Expired(expired)) => {
                        let at = revision(expired.sequence);
                        let events = self.wanted(EventType::Delete).then(|| deleted(expired.key, at, None));
                        let events: Vec<_> = events.into_iter().filter(|event| self.holds(event)).collect();
                        if !events.is_empty()
                            && !self.send(WatchResponse { events, ..self.response(at) }).await
                        {
                            return None;
                        }
                    }
                    None => {}
                }
            }
            // The node has put a new store in the place of its old one, or is about to end. The watch goes on where it was.
            events.clear();
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    async fn send(&self, response: WatchResponse) -> bool {
        self.messages.send(Ok(response)).await.is_ok()
    }

    fn response(&self, at: i64) -> WatchResponse {
        WatchResponse { header: header(&self.guest, at), watch_id: self.id, ..WatchResponse::default() }
    }

    fn created(&self, at: i64) -> WatchResponse {
        WatchResponse { created: true, ..self.response(at) }
    }

    /// Reports that the history does not reach back to where the watch is.
    async fn compacted(self) -> (Messages, WatchResponse) {
        let store = replica(&self.guest).await.ok();
        let now = self.guest.status().applied_sequence;
        let oldest = store.and_then(|store| store.oldest_batch()).map_or(now, |oldest| oldest.0);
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

    fn holds(&self, event: &Event) -> bool {
        event.kv.as_ref().is_some_and(|row| self.span.holds(&row.key))
    }

    /// The events of a revision, with the revisions and the lease of each key.
    async fn events(&self, at: i64, changes: Vec<Change>) -> Result<Vec<Event>, Status> {
        let store = replica(&self.guest).await?;
        let mut events = Vec::with_capacity(changes.len());
        for change in changes.into_iter().filter(|change| self.span.holds(&change.key)) {
            let before = match change.previous {
                Some(value) => Some(described(&store, at - 1, &change.key, value)?),
                None => None,
            };
            let event = match change.value {
                Some(value) if self.wanted(EventType::Put) => Event {
                    r#type: EventType::Put.into(),
                    kv: Some(described(&store, at, &change.key, value)?),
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
fn described(store: &Store, at: i64, key: &Bytes, value: Bytes) -> Result<KeyValue, Status> {
    // Mostly nothing has happened to it since.
    let row = match View::now(store)?.entry(key)? {
        Some(row) if row.mod_revision <= at => Some(row),
        _ => View::at(store, at)?.entry(key)?,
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
