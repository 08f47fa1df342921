//! The Tokio runtime of a store or an archive. The futures of SlateDB and of the object stores need a runtime
//! for their timers, sockets and tasks, but the callers of this crate need not have one.
//!
//! [`Threads`] owns the runtime, and [`Background`] is a handle to it. [`Background::around`] wraps a future
//! or a stream, so that each poll first enters the context of the runtime. [`Background::wait`] blocks on
//! such a future.
//!
//! Invariant: a wrapped future is polled on its caller's thread, inside the context of this runtime. So
//! callers need no runtime, can use any other runtime, and can make blocking calls from within that runtime.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt as _};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::error::{self, Result};

/// The owner of a runtime. Its drop does not wait for the threads. So it can be dropped inside another
/// runtime, where dropping a `Runtime` would panic.
#[derive(Debug)]
pub(crate) struct Threads {
    pub(crate) background: Background,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl Threads {
    /// Starts a runtime with two worker threads. `name` names the store or the archive in an error.
    pub(crate) fn start(name: &str) -> Result<Self> {
        let built =
            Builder::new_multi_thread().worker_threads(2).thread_name("pentad-object").enable_all().build();
        let runtime =
            built.map_err(|error| error::internal(format!("cannot start threads for {name}: {error}")))?;
        Ok(Self { background: Background(runtime.handle().clone()), runtime: Some(runtime) })
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Background(pub(crate) Handle);

impl Background {
    /// Runs `future` to its end on the calling thread, which sleeps between the polls.
    pub(crate) fn wait<F: Future>(&self, future: F) -> F::Output {
        pentad_keyspace::wait(self.around(future))
    }

    /// Wraps a future or a stream, so that any executor can poll it.
    pub(crate) fn around<F>(&self, inner: F) -> Around<F> {
        Around { background: self.clone(), inner: Box::pin(inner) }
    }

    /// Polls `future` once, inside the context of the runtime.
    fn poll<F: Future>(&self, future: F, context: &mut Context<'_>) -> Poll<F::Output> {
        let _runtime_context = self.0.enter();
        // Tokio makes a task yield when it has used up its budget, and renews the budget only after the
        // yield. A caller that blocks inside a task never yields, so the future is exempt from that budget.
        pin!(tokio::task::unconstrained(future)).poll(context)
    }

    /// Runs `future` on the threads of the runtime.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(future);
    }
}

/// A future or a stream that is polled inside the context of the runtime.
pub(crate) struct Around<F> {
    background: Background,
    inner: Pin<Box<F>>,
}

impl<F: Future> Future for Around<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { background, inner } = self.get_mut();
        background.poll(inner, context)
    }
}

impl<S: Stream> Stream for Around<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let Self { background, inner } = self.get_mut();
        background.poll(inner.next(), context)
    }
}
