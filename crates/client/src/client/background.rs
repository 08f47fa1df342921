//! `Background`: a private Tokio runtime for the connections and timers of a client.
//!
//! A client from `connect_blocking` has such a runtime from the start. A client from `connect` uses the
//! runtime of its caller. But the calls of a keyspace must work without that runtime, so such a client makes
//! a *twin* for them: a second client for the same cluster, with a private runtime and its own connections.
//!
//! Invariant: a call is polled on its caller's thread, inside the context of the private runtime. So callers
//! need no runtime, and may block the one that they have.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, mpsc};

use pentad_protocol::wire::{Failure, FailureKind};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::unconstrained;

use super::handle::Client;
use super::state::Inner;

/// A runtime on a thread of its own. Dropping it ends the thread without a wait, so any thread may do that.
#[derive(Debug)]
pub(super) struct Background {
    pub(super) handle: Handle,
    /// Nothing is ever sent. The thread waits for this sender to be dropped.
    _running: oneshot::Sender<()>,
}

impl Background {
    /// Starts the thread, and waits until its runtime exists.
    pub(super) fn start() -> Result<Self, Failure> {
        let cannot_start = |error: io::Error| {
            Failure::new(FailureKind::Io, format!("cannot start the thread of the client: {error}"))
        };
        let (handle_sender, handle_receiver) = mpsc::channel();
        let (running, dropped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("pentad-client".to_owned());
        thread.spawn(move || run_until_dropped(&handle_sender, dropped)).map_err(cannot_start)?;
        let build_result = handle_receiver.recv().map_err(|error| cannot_start(io::Error::other(error)))?;
        let handle = build_result.map_err(cannot_start)?;
        Ok(Self { handle, _running: running })
    }
}

/// Builds the runtime, sends its handle or the error, and runs the runtime until the `Background` is dropped.
///
/// The runtime never leaves this thread, because a runtime must not be dropped inside another one.
fn run_until_dropped(handle_sender: &mpsc::Sender<io::Result<Handle>>, dropped: oneshot::Receiver<()>) {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            _ = handle_sender.send(Ok(runtime.handle().clone()));
            _ = runtime.block_on(dropped);
            runtime.shutdown_background();
        }
        Err(error) => _ = handle_sender.send(Err(error)),
    }
}

/// Polls `future` in the context of `runtime`, if there is one.
pub(super) fn drive<F: Future>(runtime: Option<&Handle>, future: F) -> impl Future<Output = F::Output> {
    // The future has several KiB. Without the box, each caller would copy it into its own future.
    let mut future = Box::pin(future);
    poll_fn(move |context| {
        let Some(runtime) = runtime else { return future.as_mut().poll(context) };
        let _context = runtime.enter();
        // Tokio gives each task a budget of operations, and renews it only when the task yields. A caller
        // that blocks inside a task never yields, so the future must be exempt from that budget.
        pin!(unconstrained(future.as_mut())).poll(context)
    })
}

impl Client {
    /// The private runtime of a client from [`ClientBuilder::connect_blocking`](crate::ClientBuilder). It
    /// runs until the last clone of the client is dropped.
    pub fn runtime(&self) -> Option<&Handle> {
        self.inner.background.as_ref().map(|background| &background.handle)
    }

    /// Polls `future` in the context of the [private runtime](Self::runtime), if the client has one. Any
    /// thread can then await the methods that need a Tokio runtime, such as those of [`Client::cluster`].
    pub fn drive<F: Future>(&self, future: F) -> impl Future<Output = F::Output> {
        drive(self.runtime(), future)
    }

    /// A client with a private runtime: this client if it has one, and otherwise its twin. The first call
    /// makes the twin.
    pub(crate) fn detached(&self) -> Result<Self, Failure> {
        let inner = if self.inner.background.is_some() {
            &self.inner
        } else if let Some(twin) = self.inner.twin.get() {
            twin
        } else {
            // If two threads get here at once, the first twin stays and the other is dropped.
            let twin = self.new_twin()?;
            self.inner.twin.get_or_init(|| Arc::new(twin))
        };
        Ok(Self::of(Arc::clone(inner), self.deadline))
    }

    /// Makes the state of a twin, which connects on demand.
    fn new_twin(&self) -> Result<Inner, Failure> {
        let background = Background::start()?;
        // The new connections belong to the runtime in whose context they are made.
        let known_nodes = {
            let _context = background.handle.enter();
            self.inner.known_nodes.twin()?
        };
        let knowledge = Arc::clone(&self.inner.knowledge);
        Inner::new(self.inner.settings.clone(), knowledge, known_nodes, Some(background))
    }
}
