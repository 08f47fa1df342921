//! `Watch`: a stream of changes that survives the loss of connections and nodes.
//!
//! Invariant: the watch returns every matching commit once, whole and in order, from the requested one on,
//! however often it changes nodes. Commits that no node retains are reported as lost. Expiries take no
//! sequence, so the watch may miss them while it changes nodes.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, stream};
use pentad_protocol::wire::complete::{
    Call, Change, Consistency, Failure, FailureKind, GetMultiRequest, WatchRequest, WatchResponse,
    WatchWithinRequest, WatchedCommit, WatchedExpiry, WithinRequest, call, watch_request, watch_response,
    within_request,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::backoff::Backoff;
use super::handle::Client;
use super::link::Link;
use super::stream_pool::Slot;
use super::watch_start;

/// Nodes report their progress every two seconds. After this much silence the client tries another node.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// A new watch asks full nodes for this long, because the drop of another watch may be on its way.
const RELEASE_TIME: Duration = Duration::from_millis(300);

/// The events of a watch, each with the first commit that has not been returned yet.
pub(super) type Events = BoxStream<'static, Result<(WatchEvent, u64), Failure>>;

/// Collects the pieces of a long value.
#[doc(hidden)]
pub trait ValueBuffer: Send + Sync {
    fn append(&mut self, piece: &[u8]);

    fn finish(self: Box<Self>) -> Bytes;
}

impl ValueBuffer for Vec<u8> {
    fn append(&mut self, piece: &[u8]) {
        self.extend_from_slice(piece);
    }

    fn finish(self: Box<Self>) -> Bytes {
        Bytes::from(*self)
    }
}

/// The keys that a watch covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchFilter {
    /// Every key.
    #[default]
    All,
    /// One key.
    Key(Bytes),
    /// The keys that start with this prefix.
    Prefix(Bytes),
}

impl WatchFilter {
    /// One key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self::Key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self::Prefix(Bytes::copy_from_slice(prefix.as_ref()))
    }
}

/// The start, the end and the detail of a watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchFrom {
    /// The first commit to return; `None` for new commits only.
    pub sequence: Option<u64>,
    /// Includes the previous value of each key.
    pub previous: bool,
    /// Ends after the newest commit of the contacted node, instead of waiting for more. That node may lag
    /// behind, so the most recent acknowledged writes may be missing.
    pub until_now: bool,
    /// Includes commits that changed no key. Valid only with `until_now`, for all keys and without
    /// `previous`. An older node omits these commits.
    pub whole_log: bool,
}

impl WatchFrom {
    /// New commits only.
    pub fn now() -> Self {
        Self::default()
    }

    /// The commits from `sequence` on, then new ones.
    pub fn sequence(sequence: u64) -> Self {
        Self { sequence: Some(sequence), ..Self::default() }
    }
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The first event: the watch is active, and returns every commit from this sequence on.
    Watching(u64),
    /// A commit that changed at least one of the keys, complete.
    Commit(WatchedCommit),
    /// A key has expired.
    Expired(WatchedExpiry),
    /// No node retains the commits before this sequence. The watch continues from it.
    Lost(u64),
}

/// A stream of changes. It ends after an error, or at the newest commit if [`WatchFrom::until_now`] is set.
///
/// It returns an error if a node refuses the watch, if its namespace is dropped, or if no node responds within
/// the client's deadline. [`Watch::resume_at`] returns the start for a new watch.
///
/// Once active, an unread watch buffers 256 KiB of changes, and delays no other call or watch. A new watch soon fails
/// with [`FailureKind::Overloaded`] if every node that answers is at its limit of watches.
pub struct Watch {
    events: Events,
    next: Option<u64>,
    /// Whether the watch returns the progress reports of the nodes, as further `Watching` events.
    has_progress: bool,
    /// Whether the first `Watching` event was returned.
    is_active: bool,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("next", &self.next).finish_non_exhaustive()
    }
}

impl Watch {
    pub(super) fn new(client: Client, namespace: String, filter: WatchFilter, from: WatchFrom) -> Self {
        let filter = match filter {
            WatchFilter::All => None,
            WatchFilter::Key(key) => Some(watch_request::Filter::Key(key)),
            WatchFilter::Prefix(prefix) => Some(watch_request::Filter::Prefix(prefix)),
        };
        let WatchFrom { sequence, previous, until_now, whole_log } = from;
        let request = WatchRequest { filter, from: sequence, previous, until_now, whole_log };
        let events = watch_start::start(client, namespace, request);
        Self { events: events.fuse().boxed(), next: sequence, has_progress: false, is_active: false }
    }

    pub(crate) fn with_progress(self) -> Self {
        Self { has_progress: true, ..self }
    }

    /// The commit from which a later watch has to continue; all matching ones before it were returned. `None`
    /// until a watch for new commits has returned its first event.
    pub fn resume_at(&self) -> Option<u64> {
        self.next
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let Some((event, next)) = ready!(self.events.poll_next_unpin(context)?) else {
                return Poll::Ready(None);
            };
            self.next = Some(next);
            // The first `Watching` event says that the watch is active. Later ones only report progress.
            let is_watching = matches!(event, WatchEvent::Watching(_));
            let is_progress = is_watching && self.is_active;
            self.is_active |= is_watching;
            if self.has_progress || !is_progress {
                return Poll::Ready(Some(Ok(event)));
            }
        }
    }
}

/// Reads a watch from one node after another, and joins the messages of a commit into one event.
pub(super) struct WatchReader {
    client: Client,
    /// The node to ask first, instead of the next one in turn.
    first_node: Option<Arc<Link>>,
    /// Empty for the default keyspace.
    namespace: String,
    /// The request for the next node; `from` is the first commit not yet returned.
    request: WatchRequest,
    open: Option<(Streaming<WatchResponse>, Slot)>,
    /// The addresses of the nodes that have refused the watch at their limit, one after the other.
    full_nodes: Vec<String>,
    /// The parts of an incomplete commit.
    parts: Vec<Change>,
    /// The pieces that have arrived of the long value of the next change.
    value_pieces: Option<Box<dyn ValueBuffer>>,
    /// The pieces that have arrived of the long previous value of the next change.
    previous_pieces: Option<Box<dyn ValueBuffer>>,
    /// Whether a node has accepted the watch.
    was_accepted: bool,
    is_over: bool,
}

impl WatchReader {
    pub(super) fn new(
        client: Client,
        namespace: String,
        request: WatchRequest,
        first_node: Option<Arc<Link>>,
    ) -> Self {
        Self {
            client,
            first_node,
            namespace,
            request,
            open: None,
            full_nodes: Vec::new(),
            parts: Vec::new(),
            value_pieces: None,
            previous_pieces: None,
            was_accepted: false,
            is_over: false,
        }
    }

    /// Waits until a node has accepted the watch, or until it has failed. Later connections are those of `owner`.
    pub(super) async fn into_events(mut self, owner: Client) -> Events {
        let first = self.next().await;
        self.client = owner;
        let rest = stream::unfold(self, async |mut watching| {
            let event = watching.next().await?;
            Some((event, watching))
        });
        stream::iter(first).chain(rest).boxed()
    }

    async fn next(&mut self) -> Option<Result<(WatchEvent, u64), Failure>> {
        let mut backoff = Backoff::default();
        // Set at the first failure, because a long quiet time before it does not count.
        let mut give_up_at = None;
        loop {
            if self.is_over {
                return None;
            }
            let failure = match self.message().await {
                Ok(Some(message)) => {
                    backoff = Backoff::default();
                    give_up_at = None;
                    if let Some(event) = message.event.and_then(|event| self.process_event(event)) {
                        return Some(Ok((event, self.request.from.unwrap_or_default())));
                    }
                    continue;
                }
                Ok(None) if self.request.until_now => {
                    self.is_over = true;
                    continue;
                }
                Ok(None) => Failure::new(FailureKind::Unavailable, "the node ended the watch"),
                Err(failure) => failure,
            };
            self.drop_stream();
            let until = *give_up_at.get_or_insert_with(|| Instant::now() + self.client.deadline);
            let may_retry = match failure.kind() {
                FailureKind::Pruned => match self.find_missing(until).await {
                    Missing::Elsewhere => true,
                    Missing::Nowhere => false,
                    Missing::Lost(oldest) => {
                        self.request.from = Some(oldest);
                        return Some(Ok((WatchEvent::Lost(oldest), oldest)));
                    }
                },
                _ if is_at_limit(&failure) && self.has_asked_all() => {
                    self.full_nodes.clear();
                    // A watch that has lost its node waits for a free place.
                    self.was_accepted || (until - self.client.deadline).elapsed() < RELEASE_TIME
                }
                _ => is_retryable(&failure),
            };
            let pause = backoff.next();
            if !may_retry || Instant::now() + pause >= until {
                self.is_over = true;
                return Some(Err(failure));
            }
            sleep(pause).await;
        }
    }

    /// Closes the stream, and forgets the incomplete commit. The next node sends that commit from its start.
    fn drop_stream(&mut self) {
        self.open = None;
        self.parts = Vec::new();
        self.value_pieces = None;
        self.previous_pieces = None;
    }

    /// Whether a full node was asked twice, which happens only if no other node is left.
    fn has_asked_all(&self) -> bool {
        self.full_nodes.split_last().is_some_and(|(last, earlier)| earlier.contains(last))
    }

    /// Finds out why the node lacks the next commit: it may lag behind the others, or retain fewer commits.
    async fn find_missing(&self, until: Instant) -> Missing {
        let Some(from) = self.request.from else { return Missing::Nowhere };
        let left = until.saturating_duration_since(Instant::now());
        let Ok(extent) = self.client.with_deadline(left).keys().extent().await else {
            // No node can answer at the moment.
            return Missing::Elsewhere;
        };
        let next = extent.sequence + 1;
        let oldest = extent.oldest_batch.unwrap_or(next);
        match from {
            _ if from > next => Missing::Nowhere,
            _ if from >= oldest => Missing::Elsewhere,
            _ if self.was_accepted => Missing::Lost(oldest),
            _ => Missing::Nowhere,
        }
    }

    /// The next message, from a new node if there is no open stream; `None` if the node ended the stream.
    async fn message(&mut self) -> Result<Option<WatchResponse>, Failure> {
        if self.open.is_none() {
            let known_nodes = &self.client.inner.known_nodes;
            let link = self.first_node.take().unwrap_or_else(|| known_nodes.next_avoiding(&self.full_nodes));
            // After any other failure, the full nodes get another chance.
            let mut full_nodes = std::mem::take(&mut self.full_nodes);
            if let Err(failure) = self.client.inner.check_member(&link).await {
                link.back_off();
                return Err(failure);
            }
            if let Err(failure) = self.open_at(&link).await {
                if is_at_limit(&failure) {
                    full_nodes.push(link.address().to_owned());
                    self.full_nodes = full_nodes;
                } else if is_retryable(&failure) {
                    link.back_off();
                }
                return Err(failure);
            }
        }
        let Some((open, _)) = &mut self.open else { return Ok(None) };
        match timeout(SILENCE_MAX, open.message()).await {
            Ok(message) => Ok(message?),
            Err(_) => Err(silent("the node")),
        }
    }

    async fn open_at(&mut self, link: &Link) -> Result<(), Failure> {
        let slot = link.stream_pool.reserve(&self.client.inner.known_nodes.dialer, link.address())?;
        let namespace = self.namespace.clone();
        let watch = Some(self.request.clone());
        // While a watch changes nodes, its namespace may be dropped and created again.
        let resumed_at = if self.was_accepted && !namespace.is_empty() { self.request.from } else { None };
        let asked = timeout(SILENCE_MAX, async {
            let request = WatchWithinRequest { namespace: namespace.clone(), watch, in_pieces: true };
            let opened = slot.keys().watch_within(request).await?;
            if let Some(next) = resumed_at {
                check_not_recreated(link, namespace, next.saturating_sub(1)).await?;
            }
            Ok(opened)
        });
        let opened = asked.await.unwrap_or_else(|_| {
            link.stream_pool.retire(&slot);
            Err(silent(link.address()))
        })?;
        self.open = Some((opened.into_inner(), slot));
        Ok(())
    }

    /// Adds one message to the commit that is arriving. Returns the commit once it is complete.
    ///
    /// A long commit arrives in parts, and all but the last part are marked `is_continued`. A long value arrives in
    /// pieces: messages with the sequence 0 carry its beginning, and the first change of the next part carries its end.
    fn join_commit(&mut self, part: WatchedCommit) -> Option<WatchedCommit> {
        let WatchedCommit { sequence, time_ns, mut changes, is_continued } = part;
        let is_piece = sequence == 0;
        if let Some(first) = changes.first_mut() {
            let new_buffer = self.client.inner.settings.value_buffer;
            for (value, pieces) in
                [(&mut first.value, &mut self.value_pieces), (&mut first.previous, &mut self.previous_pieces)]
            {
                let Some(value) = value else { continue };
                if is_piece {
                    pieces.get_or_insert_with(new_buffer).append(value);
                } else if let Some(mut whole) = pieces.take() {
                    whole.append(value);
                    *value = whole.finish();
                }
            }
        }
        if is_piece {
            return None;
        }
        self.parts.extend(changes);
        if is_continued {
            return None;
        }
        self.request.from = Some(sequence + 1);
        let changes = std::mem::take(&mut self.parts);
        Some(WatchedCommit { sequence, time_ns, changes, is_continued: false })
    }

    /// Processes an event from the node. Returns the event for the user, if there is one.
    fn process_event(&mut self, event: watch_response::Event) -> Option<WatchEvent> {
        use watch_response::Event;
        match event {
            Event::WatchingFrom(sequence) => {
                // After a new connection this is a progress report. The watch of a snapshot then looks for expiries.
                self.was_accepted = true;
                self.request.from = Some(sequence);
                Some(WatchEvent::Watching(sequence))
            }
            Event::Commit(part) => self.join_commit(part).map(WatchEvent::Commit),
            Event::Expired(expired) => Some(WatchEvent::Expired(expired)),
            Event::ResumeAt(sequence) => {
                self.request.from = Some(sequence);
                Some(WatchEvent::Lost(sequence))
            }
            Event::ToldBefore(sequence) => {
                // The user has received everything before this commit: the stream is read only when the next
                // event is requested.
                self.request.from = self.request.from.max(Some(sequence));
                self.request.from.map(WatchEvent::Watching)
            }
        }
    }
}

fn silent(node: &str) -> Failure {
    Failure::new(FailureKind::Unavailable, format!("{node}: no answer in time"))
}

/// Whether a node has all the watches that it allows. Only the message tells this from a brief overload.
fn is_at_limit(failure: &Failure) -> bool {
    failure.kind() == FailureKind::Overloaded && failure.message.ends_with(" watches")
}

/// Fails if the node knows that `namespace` was dropped after `sequence`. It then refuses a read at that commit.
async fn check_not_recreated(link: &Link, namespace: String, sequence: u64) -> Result<(), Failure> {
    let read = GetMultiRequest {
        keys: Vec::new(),
        consistency: Consistency::Eventual.into(),
        at_sequence: Some(sequence),
    };
    let kind =
        call::Kind::Within(WithinRequest { namespace, kind: Some(within_request::Kind::GetMulti(read)) });
    match link.keys().ask(Call { kind: Some(kind), ..Call::default() }).await.map_err(Failure::from) {
        Err(failure) if failure.kind() == FailureKind::KeyNotFound || is_retryable(&failure) => Err(failure),
        // A watch needs only the batch log, which may reach further back than reads do.
        _ => Ok(()),
    }
}

/// The reason why a node lacks a commit.
enum Missing {
    /// Other nodes have the commit; this one may get it soon.
    Elsewhere,
    /// The commit does not exist yet, or was already dropped when the watch began.
    Nowhere,
    /// The commit was dropped during the watch. This is the oldest retained one.
    Lost(u64),
}

/// Whether the request may succeed at another node, or at the same one later.
pub(super) fn is_retryable(failure: &Failure) -> bool {
    matches!(
        failure.kind(),
        FailureKind::NotLeader
            | FailureKind::Unavailable
            | FailureKind::TimedOut
            | FailureKind::Overloaded
            | FailureKind::Stopped
    )
}
