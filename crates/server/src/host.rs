//! `Host`: the threads, the connections and the life cycle that a server shares with its backend.
//!
//! Invariant: the first failure is final.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use pentad_protocol::Opaque;
use pentad_protocol::wire::complete::{RelayRequest, RelayResponse};
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;
use tokio::task::{JoinHandle, unconstrained};

use crate::accounts::{Account, Accounts};
use crate::error::{Failure, Result, io_failure, stopped};
use crate::limits::Limits;
use crate::peers::Peers;
use crate::relay::Relays;
use crate::telemetry::Telemetry;

#[derive(Debug)]
pub struct Host {
    pub runtime: Opaque<Handle>,
    runtime_id: Id,
    pub peers: Opaque<Arc<Peers>>,
    pub telemetry: Telemetry,
    pub(crate) limits: Limits,
    pub(crate) accounts: Arc<Accounts>,
    /// Holds the memory that belongs to no single connection.
    pub(crate) own_account: Arc<Account>,
    pub(crate) relays: Opaque<Relays>,
    failed: Opaque<watch::Sender<Option<Failure>>>,
    closing: watch::Sender<bool>,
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
        })
    }

    /// Runs `work` on the threads of the server; `None` if the server was shut down first.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        // A task of Tokio gets a new budget only when it yields, and a caller that blocks does not yield.
        if Handle::try_current().is_ok_and(|current| current.id() == self.runtime_id) {
            return Some(unconstrained(work).await);
        }
        unconstrained(self.runtime.spawn(work.boxed())).await.ok()
    }

    /// Ends the service. Operators get the first failure.
    pub fn fail(&self, error: Failure) {
        tracing::error!(%error, "the node has failed");
        self.failed.send_modify(|failed| {
            failed.get_or_insert(error);
        });
    }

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

    /// Stops accepting calls, and waits for the running calls of clients.
    pub async fn finish_calls(&self) {
        self.begin_closing();
        self.accounts.running.finish().await;
    }

    pub fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    pub(crate) fn closing(&self) -> impl Future<Output = ()> + use<> {
        let mut closing = self.closing.subscribe();
        async move { drop(closing.wait_for(|closing| *closing).await) }
    }

    /// Why clients refuse the certificate of this server; `None` if they accept it, or if there is none.
    pub fn certificate_fault(&self) -> Option<String> {
        self.telemetry.certificate_fault.load().as_deref().cloned()
    }

    /// Hands the message of another member to its protocol. The backend has checked the sender.
    pub async fn receive(&self, request: RelayRequest) -> Result<RelayResponse> {
        let Some(receiver) = self.relays.find(&request.protocol) else { return Ok(RelayResponse::default()) };
        Ok(RelayResponse { payload: Some(receiver.answer(request.payload).await?) })
    }
}

/// Starts a task. It is boxed, so that all tasks with one result share the generic code of Tokio.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs `work` on a thread that may block.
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
