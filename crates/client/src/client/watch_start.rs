//! Opens a watch as soon as the user asks for it, and makes the later calls of its client wait for it.
//!
//! A user may start a watch for new commits, and then list or write keys. The watch must be active first, or
//! it would miss changes. So:
//!
//! 1. `start` registers the watch with its client, and spawns a task that opens it at some node.
//! 2. Each later call passes through `Client::wait_for_watches`, which waits for the registered watches.
//! 3. The task may be stuck: its node may hang, or a blocking call may occupy its runtime. So a call that has
//!    waited for a moment *hedges*: it opens the same watch again, on its own runtime and at the leader.
//! 4. The first attempt that ends supplies the events, and the other attempts are dropped.
//!
//! A client and its twin share their list of watches.
//!
//! Invariant: a call is sent only after each earlier watch for new commits is active, has failed or was
//! dropped. A watch from a given commit holds no call back.

use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use pentad_protocol::wire::{Failure, FailureKind, WatchRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::handle::Client;
use super::home_runtime::runtime_ended;
use super::link::Link;
use super::watch::{Events, WatchReader};

/// How long a call waits for a watch before it hedges.
const HEDGE_DELAY: Duration = Duration::from_millis(250);

/// The watches for new commits that a client and its twin are opening. The tasks that open a watch own it, so
/// its entry here is dead once these tasks have ended.
#[derive(Debug, Default)]
pub(super) struct WatchStarts(Mutex<Vec<Weak<WatchStart>>>);

impl WatchStarts {
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<WatchStart>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, start: &Arc<WatchStart>) {
        let mut starts = self.lock();
        // Dead entries are removed only when the vector would have to grow, so most additions do not scan it.
        if starts.len() == starts.capacity() {
            starts.retain(|start| start.strong_count() > 0);
        }
        starts.push(Arc::downgrade(start));
    }

    /// The watches that are still being opened.
    fn list(&self) -> Vec<Arc<WatchStart>> {
        let mut starts = self.lock();
        starts.retain(|start| start.strong_count() > 0);
        starts.iter().filter_map(Weak::upgrade).collect()
    }
}

/// One watch that is being opened. All attempts to open it share this state.
struct WatchStart {
    /// The client on which the user has started the watch.
    owner: Client,
    namespace: String,
    request: WatchRequest,
    /// Hands the stream of the first finished attempt to the user's `Watch`. It closes when the user drops
    /// that watch.
    events: mpsc::Sender<Events>,
    /// Becomes true when an attempt has ended: the watch is active or has failed.
    is_finished: watch::Sender<bool>,
    /// All calls on one runtime share a hedge, so each of the two runtimes starts at most one.
    hedge_on_callers_runtime: Once,
    hedge_on_private_runtime: Once,
}

/// Begins to open a watch, and returns its events.
pub(super) fn start(owner: Client, namespace: String, request: WatchRequest) -> Events {
    let (events, mut events_receiver) = mpsc::channel(1);
    let start = Arc::new(WatchStart {
        owner,
        namespace,
        request,
        events,
        is_finished: watch::Sender::new(false),
        hedge_on_callers_runtime: Once::new(),
        hedge_on_private_runtime: Once::new(),
    });
    let is_for_new_commits = start.request.from.is_none();
    if is_for_new_commits {
        start.owner.inner.knowledge.watch_starts.add(&start);
    }
    let any_node = None;
    start.spawn_attempt(&start.owner, any_node);

    let opening = async move {
        // The channel closes without a stream only if the runtime has dropped all attempts.
        events_receiver.recv().await.unwrap_or_else(|| stream::iter([Err(runtime_ended())]).boxed())
    };
    stream::once(opening).flatten().boxed()
}

impl WatchStart {
    /// Opens the watch in a task, with the runtime and the connections of `client`. The task asks
    /// `first_node` first, or else the next node in turn.
    fn spawn_attempt(self: &Arc<Self>, client: &Client, first_node: Option<Arc<Link>>) {
        let opener = client.with_deadline(self.owner.deadline);
        let reader = WatchReader::new(opener, self.namespace.clone(), self.request.clone(), first_node);
        let start = Arc::clone(self);
        client.inner.known_nodes.runtime.handle.spawn(async move {
            tokio::select! {
                biased;
                () = start.finished() => {}
                events = Box::pin(reader.into_events(start.owner.clone())) => {
                    // This fails if another attempt was faster, or if the watch was dropped.
                    drop(start.events.try_send(events));
                    start.is_finished.send_replace(true);
                }
            }
        });
    }

    /// Starts another attempt at the leader, on the runtime of `client`, unless that runtime has hedged
    /// already.
    fn hedge(self: &Arc<Self>, client: &Client) {
        let has_private_runtime = client.runtime().is_some();
        let hedge =
            if has_private_runtime { &self.hedge_on_private_runtime } else { &self.hedge_on_callers_runtime };
        hedge.call_once(|| self.spawn_attempt(client, Some(client.inner.known_nodes.leader_or_next())));
    }

    /// Waits until the watch is active, has failed or was dropped.
    async fn finished(&self) {
        let mut is_finished = self.is_finished.subscribe();
        tokio::select! {
            _ = is_finished.wait_for(|is_finished| *is_finished) => {}
            () = self.events.closed() => {}
        }
    }
}

impl Client {
    /// Holds a call back while earlier watches are being opened, at most until `until`, the end of its
    /// deadline.
    pub(super) async fn wait_for_watches(&self, until: Instant) -> Result<(), Failure> {
        let starts = self.inner.knowledge.watch_starts.list();
        if starts.is_empty() {
            return Ok(());
        }
        // Boxed, because the future of every call is as large as its largest path.
        Box::pin(self.wait_for_starts(starts, until)).await
    }

    /// Waits for each of `starts`, and hedges those that take too long.
    async fn wait_for_starts(&self, starts: Vec<Arc<WatchStart>>, until: Instant) -> Result<(), Failure> {
        // A call with a short deadline hedges earlier, so that the hedge still has time.
        let hedge_at = Instant::now() + HEDGE_DELAY.min(self.deadline / 4);
        for start in starts {
            if timeout_at(hedge_at, start.finished()).await.is_ok() {
                continue;
            }
            start.hedge(self);
            if timeout_at(until, start.finished()).await.is_err() {
                let text = "the call was not sent, because no node has accepted an earlier watch of this client in time";
                return Err(Failure::new(FailureKind::Unavailable, text));
            }
        }
        Ok(())
    }
}
