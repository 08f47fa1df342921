//! Opens a watch when it is called, and orders the later calls of its client behind it.
//!
//! A task opens the watch. That task may be stuck: its node may hang, or a blocking call may occupy its runtime.
//! So a call that has waited for a moment hedges: it opens the watch again, on its own runtime and at the leader.
//! The first attempt that ends supplies the events, and the others are dropped.
//!
//! Invariant: a call is sent only after each earlier watch for new commits is active, has failed or was dropped. A watch
//! from a given commit holds no call back.

use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use pentad_protocol::wire::complete::{Failure, FailureKind, WatchRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::handle::Client;
use super::link::Link;
use super::watch::{Events, WatchReader};

/// How long a call waits for a watch before it hedges.
const HEDGE_DELAY: Duration = Duration::from_millis(250);

/// The watches for new commits that a client and its twin are opening. Their tasks own them.
#[derive(Debug, Default)]
pub(super) struct WatchStarts(Mutex<Vec<Weak<WatchStart>>>);

impl WatchStarts {
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<WatchStart>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, start: &Arc<WatchStart>) {
        let mut starts = self.lock();
        if starts.len() == starts.capacity() {
            starts.retain(|start| start.strong_count() > 0);
        }
        starts.push(Arc::downgrade(start));
    }

    fn list(&self) -> Vec<Arc<WatchStart>> {
        let mut starts = self.lock();
        starts.retain(|start| start.strong_count() > 0);
        starts.iter().filter_map(Weak::upgrade).collect()
    }
}

struct WatchStart {
    owner: Client,
    namespace: String,
    request: WatchRequest,
    events: mpsc::Sender<Events>,
    is_finished: watch::Sender<bool>,
    /// All calls on one runtime share a hedge.
    hedge_on_callers_runtime: Once,
    hedge_on_private_runtime: Once,
}

/// Begins to open a watch, and returns its events.
pub(super) fn start(owner: Client, namespace: String, request: WatchRequest) -> Events {
    let (events, mut opened) = mpsc::channel(1);
    let start = Arc::new(WatchStart {
        owner,
        namespace,
        request,
        events,
        is_finished: watch::Sender::new(false),
        hedge_on_callers_runtime: Once::new(),
        hedge_on_private_runtime: Once::new(),
    });
    if start.request.from.is_none() {
        start.owner.inner.watch_starts.add(&start);
    }
    start.attempt(&start.owner, None);
    let opening = async move {
        opened.recv().await.unwrap_or_else(|| {
            let failure = Failure::new(FailureKind::Stopped, "the runtime of the client has ended");
            stream::iter([Err(failure)]).boxed()
        })
    };
    stream::once(opening).flatten().boxed()
}

impl WatchStart {
    /// Opens the watch in a task, with the runtime and the connections of `client`.
    fn attempt(self: &Arc<Self>, client: &Client, first_node: Option<Arc<Link>>) {
        let opener = client.with_deadline(self.owner.deadline);
        let watching = WatchReader::new(opener, self.namespace.clone(), self.request.clone(), first_node);
        let start = Arc::clone(self);
        client.inner.known_nodes.runtime().spawn(async move {
            tokio::select! {
                biased;
                () = start.finished() => {}
                events = Box::pin(watching.into_events(start.owner.clone())) => {
                    // This fails if another attempt was faster, or if the watch was dropped.
                    drop(start.events.try_send(events));
                    start.is_finished.send_replace(true);
                }
            }
        });
    }

    fn hedge(self: &Arc<Self>, client: &Client) {
        let hedge = match client.runtime() {
            Some(_) => &self.hedge_on_private_runtime,
            None => &self.hedge_on_callers_runtime,
        };
        hedge.call_once(|| self.attempt(client, Some(client.inner.known_nodes.leader_or_next())));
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
    /// Holds a call back while earlier watches are being opened, at most until its deadline.
    pub(super) async fn wait_for_watches(&self, deadline: Instant) -> Result<(), Failure> {
        let starts = self.inner.watch_starts.list();
        if starts.is_empty() {
            return Ok(());
        }
        // Boxed, because the future of every call is as large as its largest path.
        Box::pin(self.wait_for_starts(starts, deadline)).await
    }

    async fn wait_for_starts(&self, starts: Vec<Arc<WatchStart>>, deadline: Instant) -> Result<(), Failure> {
        let hedge_at = Instant::now() + HEDGE_DELAY.min(self.deadline / 4);
        for start in starts {
            if timeout_at(hedge_at, start.finished()).await.is_ok() {
                continue;
            }
            start.hedge(self);
            if timeout_at(deadline, start.finished()).await.is_err() {
                let text = "the call was not sent, because no node has accepted an earlier watch of this client in time";
                return Err(Failure::new(FailureKind::Unavailable, text));
            }
        }
        Ok(())
    }
}
