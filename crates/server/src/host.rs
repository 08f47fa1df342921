//! `Host`: the threads, the connections and the life cycle that a server shares with its backend.
//!
//! The builder of a server creates one host, and passes it to the backend and to all ports. The host carries
//! three signals, which are never taken back:
//!
//! - *Closing*: the server is shutting down, and accepts no further calls.
//! - *Drained*: the calls that ran at that moment have ended. Until then the gRPC port serves the other
//!   members, because a running read may need log entries that the leader has yet to send.
//! - *Failed*: the server cannot go on. Invariant: the first failure is final, and later ones are only
//!   logged.
//!
//! The file ends with a few functions that wrap Tokio and the operating system.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use pentad_protocol::Opaque;
use pentad_protocol::wire::{RelayRequest, RelayResponse, call};
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;
use tokio::task::{JoinHandle, unconstrained};

use crate::accounts::{Account, Accounts};
use crate::error::{Failure, Result, io_failure, stopped};
use crate::limits::Limits;
use crate::peers::Peers;
use crate::relay::Relays;
use crate::telemetry::Telemetry;

/// The state that a server shares with its backend. `Opaque` is a box that only shortens the compile time.
#[derive(Debug)]
pub struct Host {
    /// The Tokio runtime of the server.
    pub runtime: Opaque<Handle>,
    /// Lets `run` recognise a caller that is already on the runtime.
    runtime_id: Id,
    /// The outgoing connections to the other members.
    pub peers: Opaque<Arc<Peers>>,
    pub telemetry: Telemetry,
    pub(crate) limits: Limits,
    /// The incoming connections of all ports, and their common memory budget.
    pub(crate) accounts: Arc<Accounts>,
    /// Holds the memory that belongs to no single connection.
    pub(crate) own_account: Arc<Account>,
    /// The receivers of messages from other members, by the name of their protocol.
    pub(crate) relays: Opaque<Relays>,
    /// The first failure; `None` while there is none.
    failed: Opaque<watch::Sender<Option<Failure>>>,
    /// Whether the shutdown has begun.
    closing: watch::Sender<bool>,
    /// Whether the shutdown has stopped waiting for the running calls.
    drained: watch::Sender<bool>,
}

/// Raises its signal when it is dropped.
struct RaiseOnDrop<'s>(&'s watch::Sender<bool>);

impl Drop for RaiseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

/// A future that ends when `signal` is raised, or dropped.
fn raised(signal: &watch::Sender<bool>) -> impl Future<Output = ()> + use<> {
    let mut signal = signal.subscribe();
    async move { drop(signal.wait_for(|is_raised| *is_raised).await) }
}

impl Host {
    pub fn new(runtime: Handle, peers: Peers, limits: Limits) -> Arc<Self> {
        let telemetry = Telemetry::default();
        let accounts = Accounts::new(limits.call_bytes, Arc::clone(&telemetry.refusals));
        Arc::new(Self {
            runtime_id: runtime.id(),
            runtime: Opaque::new(runtime),
            peers: Opaque::new(Arc::new(peers)),
            telemetry,
            limits,
            own_account: accounts.unlisted(),
            accounts,
            relays: Opaque::default(),
            failed: Opaque::default(),
            closing: watch::Sender::default(),
            drained: watch::Sender::default(),
        })
    }

    /// Runs `work` on the threads of the server; `None` if the server was shut down first.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        // A task of Tokio gets a new cooperative budget only when it yields, and a caller that blocks on this
        // future does not yield. Both paths use `unconstrained`, so that a spent budget cannot stall them.
        let is_on_runtime = Handle::try_current().is_ok_and(|current| current.id() == self.runtime_id);
        if is_on_runtime {
            return Some(unconstrained(work).await);
        }
        unconstrained(self.runtime.spawn(work.boxed())).await.ok()
    }

    /// Logs `error`, and marks the server as failed. [`Host::failed`] returns the first such error.
    pub fn fail(&self, error: Failure) {
        tracing::error!(%error, "the node has failed");
        self.failed.send_modify(|failed| {
            failed.get_or_insert(error);
        });
    }

    /// Returns the first failure, if the server has failed.
    pub fn check_not_failed(&self) -> Result<()> {
        self.failed.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits for the first failure.
    pub async fn failed(&self) -> Failure {
        let mut receiver = self.failed.subscribe();
        match receiver.wait_for(Option::is_some).await {
            Ok(failed) => failed.clone().unwrap_or_else(stopped),
            Err(_) => stopped(),
        }
    }

    /// Stops accepting calls.
    pub fn begin_closing(&self) {
        self.closing.send_replace(true);
    }

    /// Stops accepting calls, waits for the running calls of clients, and then closes the gRPC port. The port
    /// also closes if the caller gives up the wait.
    pub async fn finish_calls(&self) {
        let _drained = RaiseOnDrop(&self.drained);
        self.begin_closing();
        self.accounts.running.finish().await;
    }

    pub fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// A future that ends when the shutdown has begun. It does not borrow the host.
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + use<> {
        raised(&self.closing)
    }

    /// A future that ends with [`Host::finish_calls`]. It does not borrow the host.
    pub(crate) fn drained(&self) -> impl Future<Output = ()> + use<> {
        raised(&self.drained)
    }

    /// Refuses a call of the writer during a shutdown. Only the release of a turn still passes: its
    /// transaction cannot commit here any more, and other writes wait for that turn.
    pub fn admit_write(&self, kind: &call::Kind) -> Result<()> {
        if self.is_closing() && !is_release(kind) { Err(stopped()) } else { Ok(()) }
    }

    /// Awaits the request for a turn, and fails it when the shutdown begins. The transaction could not commit
    /// here any more, so its wait would only delay the shutdown.
    pub(crate) async fn unless_closing<T>(&self, request: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            answer = request => Ok(answer),
            () = self.closing() => Err(stopped()),
        }
    }

    /// Why clients refuse the certificate of this server; `None` if they accept it, or if there is none.
    pub fn certificate_fault(&self) -> Option<String> {
        self.telemetry.certificate_fault.load().as_deref().cloned()
    }

    /// Hands the message of another member to the receiver of its protocol, and returns the answer. The
    /// answer has no payload if this server has no such receiver. The backend has checked the sender.
    pub async fn receive(&self, request: RelayRequest) -> Result<RelayResponse> {
        let Some(receiver) = self.relays.find(&request.protocol) else { return Ok(RelayResponse::default()) };
        Ok(RelayResponse { payload: Some(receiver.answer(request.payload).await?) })
    }
}

pub(crate) fn is_release(kind: &call::Kind) -> bool {
    matches!(kind, call::Kind::Turn(request) if request.release.is_some())
}

/// Starts a task. It is boxed, so that all tasks with one result share the generic code of Tokio.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs `work` on a thread that may block. If the runtime shuts down first or `work` panics, the error says
/// that the server has stopped.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> pentad_keyspace::Result<T> + Send + 'static,
) -> pentad_keyspace::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err(stopped().into()))
}

/// The free bytes on the disk of `path`; `None` if the system does not report them.
pub fn free_bytes(path: &std::path::Path) -> Option<u64> {
    cfg_select! {
        unix => {
            let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
            // `f_bavail` counts the blocks that are free for an ordinary user, and `f_frsize` is their size.
            Some(disk.f_bavail.saturating_mul(disk.f_frsize))
        }
        _ => {
            _ = path;
            None
        }
    }
}

/// 16 random bytes.
pub(crate) fn random_id() -> Result<Bytes> {
    let mut id = vec![0; 16];
    getrandom::fill(&mut id).map_err(|error| io_failure("draw random bytes", &error.into()))?;
    Ok(id.into())
}
