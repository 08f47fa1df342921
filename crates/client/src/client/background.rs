//! `Background`: a private runtime for the connections and timers of a client.
//!
//! Invariant: a call is polled on its caller's thread, inside the context of this runtime. So callers need no
//! runtime, and may block the one that they have.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use pentad_protocol::wire::{Failure, FailureKind};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::unconstrained;

use super::handle::{Client, Inner};

/// A runtime on a thread of its own. Dropping it ends the thread without a wait, so any thread may do that.
#[derive(Debug)]
pub(super) struct Background {
    pub(super) handle: Handle,
    _running: oneshot::Sender<()>,
}

impl Background {
    pub(super) fn start() -> Result<Self, Failure> {
        let (started, handle) = std::sync::mpsc::channel();
        let (running, dropped) = oneshot::channel();
        // The thread builds the runtime, because a runtime must not be dropped inside another one.
        let thread = std::thread::Builder::new().name("pentad-client".to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    _ = started.send(Ok(runtime.handle().clone()));
                    _ = runtime.block_on(dropped);
                    runtime.shutdown_background();
                }
                Err(error) => _ = started.send(Err(error)),
            }
        });
        let received = thread.and_then(|_| handle.recv().map_err(std::io::Error::other)?);
        let handle = received.map_err(|error| {
            Failure::new(FailureKind::Io, format!("cannot start the thread of the client: {error}"))
        })?;
        Ok(Self { handle, _running: running })
    }
}

/// Polls `future` in the context of `runtime`, if there is one.
pub(super) fn drive<F: Future>(runtime: Option<&Handle>, future: F) -> impl Future<Output = F::Output> {
    // Boxed, because each caller would copy a future of several KiB into its own.
    let mut future = Box::pin(future);
    poll_fn(move |context| {
        let Some(runtime) = runtime else { return future.as_mut().poll(context) };
        let _context = runtime.enter();
        // A task of Tokio gets a new budget only when it yields, and a caller that blocks does not yield.
        pin!(unconstrained(future.as_mut())).poll(context)
    })
}

impl Client {
    /// The private runtime of a client from [`ClientBuilder::connect_blocking`](crate::ClientBuilder). It runs
    /// until the last clone of the client is dropped.
    pub fn runtime(&self) -> Option<&Handle> {
        self.inner.background.as_ref().map(|background| &background.handle)
    }

    /// Polls `future` in the context of the [private runtime](Self::runtime), if the client has one. Any thread can
    /// then await the methods that need a Tokio runtime, such as those of [`Client::cluster`].
    pub fn drive<F: Future>(&self, future: F) -> impl Future<Output = F::Output> {
        drive(self.runtime(), future)
    }

    /// This client if it has a private runtime. Otherwise its twin, which has one and connects on demand.
    pub(crate) fn detached(&self) -> Result<Self, Failure> {
        let inner = match (&self.inner.background, self.inner.twin.get()) {
            (Some(_), _) => &self.inner,
            (None, Some(twin)) => twin,
            (None, None) => {
                let background = Background::start()?;
                let known_nodes = {
                    let _context = background.handle.enter();
                    self.inner.known_nodes.twin()?
                };
                let mut twin = Inner::new(self.inner.settings.clone(), known_nodes, Some(background))?;
                twin.cluster_conflict = Arc::clone(&self.inner.cluster_conflict);
                twin.serves_bucket = self.inner.serves_bucket.clone();
                twin.seen = Arc::clone(&self.inner.seen);
                twin.written = Arc::clone(&self.inner.written);
                twin.watch_starts = Arc::clone(&self.inner.watch_starts);
                self.inner.twin.get_or_init(|| Arc::new(twin))
            }
        };
        Ok(Self::of(Arc::clone(inner), self.deadline))
    }
}
