//! `Server`: the handle of a running server, which `ServerBuilder` returns to the user.
//!
//! A server has a Tokio runtime of its own (`Threads`), and a *backend* that holds its data: a directory, a
//! bucket, or a node of a cluster. `Server::shutdown` ends it in three steps, each with a time limit:
//!
//! 1. The backend hands its work to other servers, and finishes the running calls.
//! 2. The workers of the runtime send the last replies.
//! 3. The runtime shuts down, which closes the ports.
//!
//! Dropping the last handle skips these waits.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use pentad_keyspace::{Error, Keyspace, Result, on_thread, wait_for};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::access::Service;
use crate::error::{Failure, FailureKind, io_failure, stopped};
use crate::guest::{Guest, GuestKeyspace};
use crate::host::Host;
use crate::protocols::{self, Protocol};

/// How long a stopping server waits for each of these: another server to take over, the running calls to
/// finish, and the threads to end.
const STEP_MAX: Duration = Duration::from_secs(10);
/// How long the backend may take to stop in all. On a disk that hangs, the backend never stops.
const BACKEND_STOP_MAX: Duration = Duration::from_secs(30);
/// How long the workers may take to send the last replies. They become idle sooner, unless clients keep them
/// busy.
const REPLIES_MAX: Duration = Duration::from_secs(1);

/// A server that runs in this process, on threads of its own. Clones share it.
///
/// [`Server::shutdown`] ends it cleanly, and dropping the last clone ends it at once. Acknowledged writes are
/// durable either way.
#[derive(Clone, Debug)]
#[must_use = "the server ends when it is dropped"]
pub struct Server(Arc<Running>);

/// The state that the clones of a `Server` share.
#[derive(Debug)]
struct Running {
    /// The embedding program as a client with all rights. Its field `service` leads to the backend and the
    /// host.
    owner: Guest,
    bound: BoundAddresses,
    /// Taken by the call that ends the server.
    threads: Mutex<Option<Threads>>,
}

/// The addresses on which a server listens.
#[derive(Debug)]
pub(crate) struct BoundAddresses {
    /// The gRPC port, for clients and other nodes.
    pub(crate) protocol: Option<SocketAddr>,
    /// The port of the metrics and the status page.
    pub(crate) http: Option<SocketAddr>,
}

impl Server {
    pub(crate) fn new(owner: Guest, threads: Threads, bound: BoundAddresses) -> Self {
        Self(Arc::new(Running { owner, bound, threads: Mutex::new(Some(threads)) }))
    }

    /// The address that the server listens on; `None` without [`listen`](crate::ServerBuilder::listen).
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.bound.protocol
    }

    /// The address of its HTTP pages; `None` without [`http`](crate::ServerBuilder::http).
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.0.bound.http
    }

    /// The keyspace of the server with all rights, for use in this process without a network. It keeps the
    /// server running.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        let owner = self.0.owner.clone();
        let keeps_running = Arc::clone(&self.0);
        Arc::new(GuestKeyspace::new(owner, Some(keeps_running as _)))
    }

    /// The embedding program as a client with all rights.
    #[doc(hidden)]
    pub fn owner(&self) -> &Guest {
        &self.0.owner
    }

    /// The runtime, the limits and the telemetry that the server shares with its backend.
    #[doc(hidden)]
    pub fn host(&self) -> &Arc<Host> {
        &self.0.owner.service.host
    }

    /// Shows a continuous backup in the metrics and on the status page. Only the first call has an effect.
    #[doc(hidden)]
    pub fn show_backup(&self, monitor: Box<dyn crate::telemetry::BackupMonitor>) {
        self.0.owner.service.host.telemetry.backup.get_or_init(|| monitor);
    }

    /// Serves clients of another protocol on `address` until the server ends. Returns the address that it
    /// listens on.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if other machines reach the address, but the server has no certificates; `Io` if the
    /// port cannot be opened.
    pub async fn serve_protocol(&self, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
        let address = address.to_owned();
        let bound = self.run(|service| async move { protocols::serve(service, &address, protocol) }).await?;
        Ok(bound?)
    }

    /// Waits until the bucket has a writer, or until the node has caught up with a leader. The server of a
    /// directory is ready at once.
    ///
    /// # Errors
    ///
    /// The error that ended the server; `Unavailable` after `limit`.
    pub async fn ready(&self, limit: Duration) -> Result<()> {
        let timed_out = |_| {
            Failure::new(
                FailureKind::TimedOut,
                "the node belongs to no cluster with a leader yet, or has not caught up with it",
            )
        };
        let waiting = self.run(|service| async move {
            tokio::select! {
                biased;
                failure = service.host.failed() => Err(failure),
                ready = tokio::time::timeout(limit, service.backend.ready()) => ready.map_err(timed_out),
            }
        });
        let readiness = waiting.await?;
        Ok(readiness?)
    }

    /// Waits until the server fails, for example with its disk, and returns the reason.
    pub async fn failed(&self) -> Error {
        self.0.owner.service.host.failed().await.into()
    }

    /// Hands the work to the other servers, if there are any, answers the running calls, and closes the
    /// ports. A store that your program has opened stays open. Problems are logged. This ends within 41
    /// seconds, even if the disk hangs.
    pub async fn shutdown(&self) {
        self.stop_backend().await;
        let threads = self.0.threads.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(threads) = threads {
            threads.end().await;
        }
    }

    /// Stops the backend on the server's runtime, and waits for at most `BACKEND_STOP_MAX`.
    async fn stop_backend(&self) {
        let service = Arc::clone(&self.0.owner.service);
        let stopping = self.host().runtime.spawn(async move { service.backend.stop(STEP_MAX).await });
        // A separate thread keeps the time limit, because the timers of the server do not run while its
        // workers wait for the disk.
        let waiter = on_thread("pentad-stop", move |_| wait_for(stopping, BACKEND_STOP_MAX).is_some());
        let has_stopped = async { waiter?.await }.await;
        match has_stopped {
            Ok(true) => {}
            Ok(false) => tracing::warn!("the store has not closed in time; does its disk hang?"),
            Err(error) => tracing::warn!(%error, "cannot wait for the store to close"),
        }
    }

    /// Runs the future that `work` returns on the server's runtime. Fails if the server is shut down first.
    async fn run<F: Future<Output: Send> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Service>) -> F,
    ) -> Result<F::Output, Failure> {
        let service = &self.0.owner.service;
        service.host.run(work(Arc::clone(service))).await.ok_or_else(stopped)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.owner.service.host.begin_closing();
    }
}

/// The runtime of a server. Dropping it does not wait.
#[derive(Debug)]
pub(crate) struct Threads {
    /// `None` once the shutdown of the runtime has begun.
    runtime: Option<Runtime>,
    /// The lock that keeps other servers away from the store. The builder sets it. It is released after the
    /// runtime has been shut down.
    pub(crate) lock: Box<dyn Any + Send>,
}

impl Threads {
    /// Starts a runtime with `count` workers.
    pub(crate) fn start(count: usize) -> Result<(Self, Handle), Failure> {
        let runtime =
            Builder::new_multi_thread().worker_threads(count).thread_name("pentad-node").enable_all().build();
        let runtime = runtime.map_err(|error| io_failure("start the threads of the node", &error))?;
        let handle = runtime.handle().clone();
        Ok((Self { runtime: Some(runtime), lock: Box::new(()) }, handle))
    }

    /// Lets the workers send the last replies, shuts the runtime down, and waits for its threads. This runs
    /// on a separate thread, because Tokio forbids such a wait on a worker of the caller's runtime.
    pub(crate) async fn end(mut self) {
        let ending = on_thread("pentad-stop", move |_| {
            if let Some(runtime) = self.runtime.take() {
                wait_until_idle(&runtime);
                runtime.shutdown_timeout(STEP_MAX);
            }
        });
        if let Err(error) = async { ending?.await }.await {
            tracing::warn!(%error, "cannot wait for the threads of the server");
        }
    }
}

/// Waits for a moment in which no task can run, for at most `REPLIES_MAX`. A reply passes through several
/// tasks, so only such a moment shows that it has reached its socket.
fn wait_until_idle(runtime: &Runtime) {
    let metrics = runtime.metrics();
    // A worker raises its count when it parks and when it wakes, so the count is odd while it is parked.
    let park_counts =
        || Vec::from_iter((0..metrics.num_workers()).map(|worker| metrics.worker_park_unpark_count(worker)));
    let begun = Instant::now();
    while begun.elapsed() < REPLIES_MAX {
        let counts_before = park_counts();
        let are_all_parked = counts_before.iter().all(|count| count % 2 == 1);
        let looks_idle = are_all_parked && metrics.global_queue_depth() == 0;
        // The readings are not one snapshot. Unchanged counts prove that no worker woke between them.
        if looks_idle && park_counts() == counts_before {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
