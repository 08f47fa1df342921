//! `Watch`: a stream of changes that survives the loss of connections and nodes.
//!
//! The public types come first. `Watch` only passes on the events of a `WatchReader`, which does the work:
//!
//! 1. It asks a node to stream the changes, from the first commit that the user has not received yet.
//! 2. It turns the messages into events. A long commit arrives in several messages, which a `CommitJoiner`
//!    joins.
//! 3. If the stream fails or falls silent, it drops the incomplete commit, pauses, and begins again at step 1
//!    with the next node. It gives up if the failure is final, or after failures for as long as the client's
//!    deadline.
//!
//! Two failures have rules of their own in step 3. If a node lacks the next commit, the reader asks the
//! cluster whether to try another node, to report a loss, or to give up (`MissingCommit`). If a node is
//! *full*, which means at its limit of watches, the reader tries the other nodes first.
//!
//! The position of the reader is `request.from`. Commits move it, and so do the *progress reports* with which
//! a node says that it has sent all matching commits before some sequence. The reader passes a report on as a
//! `Watching` event, and `Watch` normally hides all such events but the first.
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
pub use pentad_keyspace::WatchFilter;
use pentad_protocol::wire::{
    Call, Consistency, Failure, FailureKind, GetMultiRequest, WatchRequest, WatchResponse,
    WatchWithinRequest, WatchedCommit, WatchedExpiry, WithinRequest, call, watch_request, watch_response,
    within_request,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::backoff::Backoff;
use super::handle::Client;
use super::link::Link;
use super::stream_pool::Slot;
use super::watch_joiner::CommitJoiner;
use super::watch_start;

/// Nodes report their progress every two seconds. After this much silence the client tries another node.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// If all nodes are at their limit of watches, a new watch keeps asking for this long. The nodes may not have
/// noticed yet that another watch was dropped.
const FULL_NODES_WAIT: Duration = Duration::from_millis(300);

/// An event, and the sequence from which a new watch would have to continue after that event.
type PositionedEvent = (WatchEvent, u64);

/// The events of a watch, as a `WatchReader` returns them.
pub(super) type Events = BoxStream<'static, Result<PositionedEvent, Failure>>;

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
    /// `previous`.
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
    /// A commit that changed at least one of the keys, with all its changes to them.
    Commit(WatchedCommit),
    /// A key has expired.
    Expired(WatchedExpiry),
    /// No node retains the commits before this sequence. The watch continues from it.
    Lost(u64),
}

/// A stream of changes. It ends after an error, or at the newest commit if [`WatchFrom::until_now`] is set.
///
/// It returns an error if a node refuses the watch, if its namespace is dropped, or if no node responds
/// within the client's deadline. [`Watch::resume_at`] returns the start for a new watch.
///
/// Once active, an unread watch buffers 256 KiB of changes, and delays no other call or watch. A new watch
/// soon fails with [`FailureKind::Overloaded`] if every node that answers is at its limit of watches.
pub struct Watch {
    events: Events,
    /// The first commit that has not been returned yet, if it is known.
    resume_at: Option<u64>,
    /// Whether the watch returns the progress reports of the nodes, as further `Watching` events.
    returns_progress: bool,
    /// Whether the first `Watching` event was returned.
    is_active: bool,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("next", &self.resume_at).finish_non_exhaustive()
    }
}

impl Watch {
    /// Begins to open the watch in the background. An empty `namespace` means the default keyspace.
    pub(super) fn new(client: Client, namespace: String, filter: WatchFilter, from: WatchFrom) -> Self {
        let filter = match filter {
            WatchFilter::All => None,
            WatchFilter::Key(key) => Some(watch_request::Filter::Key(key)),
            WatchFilter::Prefix(prefix) => Some(watch_request::Filter::Prefix(prefix)),
        };
        let WatchFrom { sequence, previous, until_now, whole_log } = from;
        let request = WatchRequest { filter, from: sequence, previous, until_now, whole_log };
        let events = watch_start::start(client, namespace, request);
        Self { events: events.fuse().boxed(), resume_at: sequence, returns_progress: false, is_active: false }
    }

    /// Makes the watch return the progress reports of the nodes too.
    pub(crate) fn with_progress(self) -> Self {
        Self { returns_progress: true, ..self }
    }

    /// The commit from which a later watch has to continue; all matching ones before it were returned. `None`
    /// until a watch for new commits has returned its first event.
    pub fn resume_at(&self) -> Option<u64> {
        self.resume_at
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let Some((event, resume_at)) = ready!(self.events.poll_next_unpin(context)?) else {
                return Poll::Ready(None);
            };
            self.resume_at = Some(resume_at);
            // The first `Watching` event says that the watch is active. Later ones only report progress.
            let is_watching = matches!(event, WatchEvent::Watching(_));
            let is_progress = is_watching && self.is_active;
            self.is_active |= is_watching;
            if self.returns_progress || !is_progress {
                return Poll::Ready(Some(Ok(event)));
            }
        }
    }
}

/// Reads a watch from one node after another, and joins the messages of a commit into one event.
pub(super) struct WatchReader {
    client: Client,
    /// The node to ask first, instead of the next one in turn. The first attempt takes it out.
    first_node: Option<Arc<Link>>,
    /// Empty for the default keyspace.
    namespace: String,
    /// The request for the next node; `from` is the first commit not yet returned.
    request: WatchRequest,
    /// The messages of the present node, and the place of that stream on a pooled connection.
    stream: Option<(Streaming<WatchResponse>, Slot)>,
    /// The addresses of the nodes that have refused the watch because they are at their limit of
    /// watches. The list is in the order of the refusals, and any other outcome of an attempt to open the
    /// watch empties it.
    full_nodes: Vec<String>,
    /// Joins the messages of the present node.
    joiner: CommitJoiner,
    /// Whether any node has ever accepted the watch. From then on, a dropped commit is a `Lost` event instead
    /// of an error, and the watch waits longer for a node that is not full.
    was_accepted: bool,
    /// Whether the watch has ended, with an error or at the newest commit.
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
            joiner: CommitJoiner::new(client.inner.settings.value_buffer),
            client,
            first_node,
            namespace,
            request,
            stream: None,
            full_nodes: Vec::new(),
            was_accepted: false,
            is_over: false,
        }
    }

    /// Waits until a node has accepted the watch, or until the watch has failed. Returns all events,
    /// including the first.
    ///
    /// Another client than the user's may have opened the watch, on another runtime. If the watch has to
    /// change nodes later, it uses the connections of `owner`, the user's client.
    pub(super) async fn into_events(mut self, owner: Client) -> Events {
        let first_event = self.next_event().await;
        self.client = owner;
        let later_events = stream::unfold(self, async |mut reader| {
            let event = reader.next_event().await?;
            Some((event, reader))
        });
        stream::iter(first_event).chain(later_events).boxed()
    }

    /// The next event, from whichever node can supply it; `None` after the end of the watch.
    async fn next_event(&mut self) -> Option<Result<PositionedEvent, Failure>> {
        if self.is_over {
            return None;
        }
        let mut backoff = Backoff::default();
        // The deadline counts from the first failure in a row, not from the quiet time before it.
        let mut give_up_at = None;
        loop {
            if let Some(node_event) = self.joiner.pop() {
                let event = self.process_event(node_event);
                let resume_at = self.request.from.unwrap_or_default();
                return Some(Ok((event, resume_at)));
            }
            let failure = match self.next_message().await {
                Ok(Some(message)) => {
                    backoff = Backoff::default();
                    give_up_at = None;
                    // A message without an event has a kind that this version of the client does not know.
                    if let Some(node_event) = message.event {
                        self.joiner.push(node_event);
                    }
                    continue;
                }
                Ok(None) if self.request.until_now => {
                    self.is_over = true;
                    return None;
                }
                Ok(None) => Failure::new(FailureKind::Unavailable, "the node ended the watch"),
                Err(failure) => failure,
            };

            self.drop_stream();
            if let Err(failure) = self.client.inner.known_nodes.runtime.check() {
                self.is_over = true;
                return Some(Err(failure));
            }
            let until = *give_up_at.get_or_insert_with(|| Instant::now() + self.client.deadline);
            let may_retry = match failure.kind() {
                FailureKind::Pruned => match self.locate_missing_commit(until).await {
                    MissingCommit::Elsewhere => true,
                    MissingCommit::Nowhere => false,
                    MissingCommit::Lost { oldest } => {
                        self.request.from = Some(oldest);
                        return Some(Ok((WatchEvent::Lost(oldest), oldest)));
                    }
                },
                _ if is_at_watch_limit(&failure) && self.are_all_nodes_full() => {
                    self.full_nodes.clear();
                    // A watch that has lost its node waits for a free place until its deadline. A new watch
                    // waits only briefly.
                    let first_failure_at = until - self.client.deadline;
                    self.was_accepted || first_failure_at.elapsed() < FULL_NODES_WAIT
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
        self.stream = None;
        self.joiner = CommitJoiner::new(self.client.inner.settings.value_buffer);
    }

    /// Whether every node that answers is full. The reader chooses a full node again only if no other node is
    /// left, so the sign is that the last refusal came from a node that had refused before: true for the
    /// refusals `a, b, a`, and false for `a, b`.
    fn are_all_nodes_full(&self) -> bool {
        self.full_nodes.split_last().is_some_and(|(last, earlier)| earlier.contains(last))
    }

    /// Finds out why a node lacks the commit that the watch needs next. The node may lag behind the others,
    /// or retain fewer commits. So this asks the cluster for the range of commits that it retains.
    async fn locate_missing_commit(&self, until: Instant) -> MissingCommit {
        let Some(needed) = self.request.from else { return MissingCommit::Nowhere };
        let time_left = until.saturating_duration_since(Instant::now());
        let client = self.client.with_deadline(time_left);
        let Ok(extent) = client.reads("", pentad_keyspace::Consistency::Linearizable).extent().await else {
            // No node can answer at the moment, so the watch tries again.
            return MissingCommit::Elsewhere;
        };
        let next_commit = extent.sequence + 1;
        let oldest = extent.oldest_batch.unwrap_or(next_commit);
        if needed > next_commit {
            MissingCommit::Nowhere
        } else if needed >= oldest {
            MissingCommit::Elsewhere
        } else if self.was_accepted {
            MissingCommit::Lost { oldest }
        } else {
            MissingCommit::Nowhere
        }
    }

    /// The next message, from a new node if there is no open stream; `None` if the node ended the stream.
    async fn next_message(&mut self) -> Result<Option<WatchResponse>, Failure> {
        if self.stream.is_none() {
            self.open_at_next_node().await?;
        }
        let Some((messages, _slot)) = &mut self.stream else { return Ok(None) };
        match timeout(SILENCE_MAX, messages.message()).await {
            Ok(message) => Ok(message?),
            Err(_elapsed) => Err(no_answer_from("the node")),
        }
    }

    /// Chooses a node and opens the stream there. If that fails, the next choice avoids this node.
    async fn open_at_next_node(&mut self) -> Result<(), Failure> {
        let known_nodes = &self.client.inner.known_nodes;
        let link = self.first_node.take().unwrap_or_else(|| known_nodes.next_avoiding(&self.full_nodes));
        // The list is put back only if this node is full too. After any other outcome, the full nodes get
        // another chance.
        let mut full_nodes = std::mem::take(&mut self.full_nodes);
        // The request does not name its cluster, so the client checks the node's cluster first.
        if let Err(failure) = self.client.inner.check_member(&link).await {
            link.back_off();
            return Err(failure);
        }
        let Err(failure) = self.open_at(&link).await else { return Ok(()) };
        if is_at_watch_limit(&failure) {
            full_nodes.push(link.address().to_owned());
            self.full_nodes = full_nodes;
        } else if is_retryable(&failure) {
            link.back_off();
        }
        Err(failure)
    }

    /// Opens the stream at the node of `link`.
    async fn open_at(&mut self, link: &Link) -> Result<(), Failure> {
        let slot = link.stream_pool.reserve(&self.client.inner.known_nodes.dialer, link.address())?;
        let namespace = self.namespace.clone();
        let watch = Some(self.request.clone());
        // While a watch changes nodes, its namespace may be dropped and created again under the same name.
        // The watch must not continue in that new namespace.
        let resumes_in_namespace = self.was_accepted && !namespace.is_empty();
        let resumed_at = if resumes_in_namespace { self.request.from } else { None };
        let opening = timeout(SILENCE_MAX, async {
            let request = WatchWithinRequest { namespace: namespace.clone(), watch, in_pieces: true };
            let response = slot.keys().watch_within(request).await?;
            if let Some(next) = resumed_at {
                let last_covered = next.saturating_sub(1);
                check_not_recreated(link, namespace, last_covered).await?;
            }
            Ok(response)
        });
        let response = opening.await.unwrap_or_else(|_elapsed| {
            // The connection may be at the node's limit of streams, so it gets no further streams.
            link.stream_pool.retire(&slot);
            Err(no_answer_from(link.address()))
        })?;
        self.stream = Some((response.into_inner(), slot));
        Ok(())
    }

    /// Moves the position of the watch past an event from the joiner, and returns the event for the user.
    fn process_event(&mut self, event: watch_response::Event) -> WatchEvent {
        use watch_response::Event;
        match event {
            Event::WatchingFrom(sequence) => {
                // Each new node sends this event. The repetitions are passed on as progress reports, because
                // the watch of a snapshot then looks for expiries, which it may have missed between two
                // nodes.
                self.was_accepted = true;
                self.request.from = Some(sequence);
                WatchEvent::Watching(sequence)
            }
            Event::Commit(commit) => {
                self.request.from = Some(commit.sequence + 1);
                WatchEvent::Commit(commit)
            }
            Event::Expired(expired) => WatchEvent::Expired(expired),
            // The node has had to skip the commits before `sequence`.
            Event::ResumeAt(sequence) => {
                self.request.from = Some(sequence);
                WatchEvent::Lost(sequence)
            }
            Event::ToldBefore(sequence) => {
                // The node has sent every commit before `sequence`. The user has received them too, because
                // the stream is read only when the next event is requested.
                let next = sequence.max(self.request.from.unwrap_or_default());
                self.request.from = Some(next);
                WatchEvent::Watching(next)
            }
        }
    }
}

fn no_answer_from(node: &str) -> Failure {
    Failure::new(FailureKind::Unavailable, format!("{node}: no answer in time"))
}

/// Whether a node has all the watches that it allows. A brief overload has the same kind of failure, so only
/// the message shows the difference: "this node is at its limit of 2 watches".
fn is_at_watch_limit(failure: &Failure) -> bool {
    failure.kind() == FailureKind::Overloaded && failure.message.ends_with(" watches")
}

/// Fails if the node knows that `namespace` was dropped after the commit `sequence`. The check is a read of
/// no keys at that commit, which such a node refuses with `KeyNotFound`.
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
        // Any other refusal is no obstacle. A watch needs only the log of commits, which may reach further
        // back than reads do.
        _ => Ok(()),
    }
}

/// The reason why a node lacks a commit.
enum MissingCommit {
    /// Other nodes have the commit, or the cluster cannot be asked now. The watch tries again.
    Elsewhere,
    /// The commit lies beyond the next one, or was already dropped when the watch began. The watch fails.
    Nowhere,
    /// The commit was dropped during the watch. `oldest` is the oldest commit that is still retained.
    Lost { oldest: u64 },
}

/// Whether the request may succeed at another node, or at the same one later. The function of the same name
/// in `attempts.rs`, for calls, also accepts `LeaseNotHeld` and some error codes.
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
