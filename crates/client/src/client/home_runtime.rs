//! `HomeRuntime`: the Tokio runtime that a client was created on, and whether it still exists.
//!
//! The connections of a client are tasks of that runtime, and end with it. To the retry loops, that looks like
//! nodes that do not answer. So each loop checks the runtime, and does not try until its deadline.

use pentad_protocol::wire::{Failure, FailureKind};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

#[derive(Debug)]
pub(super) struct HomeRuntime {
    pub(super) handle: Handle,
    /// Nothing is ever sent. A task of the runtime owns the receiver, and a runtime that ends drops its tasks.
    sentinel: oneshot::Sender<()>,
}

impl HomeRuntime {
    /// The runtime of the caller.
    pub(super) fn current() -> Self {
        let handle = Handle::current();
        let (sentinel, dropped) = oneshot::channel();
        handle.spawn(dropped);
        Self { handle, sentinel }
    }

    /// Fails if the runtime has ended.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.sentinel.is_closed() { Err(runtime_ended()) } else { Ok(()) }
    }
}

/// The failure of each call of a client whose runtime has ended.
pub(super) fn runtime_ended() -> Failure {
    let text = "the Tokio runtime that this client was connected on has ended; connect on a runtime that \
                outlives the client, or use `ClientBuilder::connect_blocking`";
    Failure::new(FailureKind::Stopped, text)
}
