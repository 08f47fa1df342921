//! `Server`: the handle that users hold, and the shutdown.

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

/// How long a stopping server waits for each of these: another server to take over, its calls, and its threads.
const STEP_MAX: Duration = Duration::from_secs(10);
/// How long the backend may take to stop in all. On a disk that hangs, it never does.
const BACKEND_STOP_MAX: Duration = Duration::from_secs(30);
/// How long the workers may take to send the last replies. Only busy clients keep them from pausing earlier.
const REPLIES_MAX: Duration = Duration::from_secs(1);

/// A server that runs in this process, on threads of its own. Clones share it.
///
/// [`Server::shutdown`] ends it cleanly, and dropping the last clone ends it at once. Acknowledged writes are
/// durable either way.
#[derive(Clone, Debug)]
#[must_use = "the server ends when it is dropped"]
pub struct Server(Arc<Running>);

#[derive(Debug)]
struct Running {
    owner: Guest,
    bound: BoundAddresses,
    /// Taken by the call that ends the server.
    threads: Mutex<Option<Threads>>,
}

/// The addresses on which a server listens.
#[derive(Debug)]
pub(crate) struct BoundAddresses {
    pub(crate) protocol: Option<SocketAddr>,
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

    /// The keys as a client with all rights has them, without a network. The keyspace keeps the server running.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::new(GuestKeyspace::new(self.0.owner.clone(), Some(Arc::clone(&self.0) as _)))
    }

    #[doc(hidden)]
    pub fn owner(&self) -> &Guest {
        &self.0.owner
    }

    #[doc(hidden)]
    pub fn host(&self) -> &Arc<Host> {
        &self.0.owner.service.host
    }

    /// Shows a continuous backup in the metrics and on the status page. The first monitor stays.
    #[doc(hidden)]
    pub fn show_backup(&self, monitor: Box<dyn crate::telemetry::BackupMonitor>) {
        self.0.owner.service.host.telemetry.backup.get_or_init(|| monitor);
    }

    /// Serves clients of another protocol on `address` until the server ends. Returns the address that it listens on.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if other machines reach the address, but the server has no certificates; `Io` if the port
    /// cannot be opened.
    pub async fn serve_protocol(&self, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
        let address = address.to_owned();
        Ok(self.run(|service| async move { protocols::serve(service, &address, protocol) }).await??)
    }

    /// Waits until the bucket has a writer, or until the node has caught up with a leader. The server of a directory is
    /// ready at once.
    ///
    /// # Errors
    ///
    /// The error that ended the server; `Unavailable` after `limit`.
    pub async fn ready(&self, limit: Duration) -> Result<()> {
        let late = |_| {
            Failure::new(
                FailureKind::TimedOut,
                "the node belongs to no cluster with a leader yet, or has not caught up with it",
            )
        };
        let waiting = self.run(|service| async move {
            tokio::select! {
                biased;
                failure = service.host.failed() => Err(failure),
                ready = tokio::time::timeout(limit, service.backend.ready()) => ready.map_err(late),
            }
        });
        Ok(waiting.await??)
    }

    /// Waits until the server fails, for example with its disk, and returns the reason.
    pub async fn failed(&self) -> Error {
        self.0.owner.service.host.failed().await.into()
    }

    /// Hands the work to the other servers, if there are any, answers the running calls, and closes the ports. A store
    /// that your program has opened stays open. Problems are logged. This ends within 41 seconds, also if the disk hangs.
    pub async fn shutdown(&self) {
        let service = Arc::clone(&self.0.owner.service);
        let stopping = self.host().runtime.spawn(async move { service.backend.stop(STEP_MAX).await });
        // The timers of the server do not run while its workers wait for the disk.
        let waiting = on_thread("pentad-stop", move |_| wait_for(stopping, BACKEND_STOP_MAX).is_some());
        match async { waiting?.await }.await {
            Ok(true) => {}
            Ok(false) => tracing::warn!("the store has not closed in time; does its disk hang?"),
            Err(error) => tracing::warn!(%error, "cannot wait for the store to close"),
        }
        let threads = self.0.threads.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(threads) = threads {
            threads.end().await;
        }
    }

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
    runtime: Option<Runtime>,
    /// Released after the runtime.
    pub(crate) lock: Box<dyn Any + Send>,
}

impl Threads {
    pub(crate) fn start(count: usize) -> Result<(Self, Handle), Failure> {
        let runtime =
            Builder::new_multi_thread().worker_threads(count).thread_name("pentad-node").enable_all().build();
        let runtime = runtime.map_err(|error| io_failure("start the threads of the node", &error))?;
        let handle = runtime.handle().clone();
        Ok((Self { runtime: Some(runtime), lock: Box::new(()) }, handle))
    }

    /// Waits for the threads. Tokio forbids that on a worker of the caller's runtime.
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

/// Waits for a moment in which no task can run. A reply passes through several tasks, and has then reached its socket.
fn wait_until_idle(runtime: &Runtime) {
    let metrics = runtime.metrics();
    // The count of a worker is odd while it is parked.
    let counts = || Vec::from_iter((0..metrics.num_workers()).map(|at| metrics.worker_park_unpark_count(at)));
    let begun = Instant::now();
    while begun.elapsed() < REPLIES_MAX {
        let before = counts();
        let is_parked = before.iter().all(|count| count % 2 == 1);
        if is_parked && metrics.global_queue_depth() == 0 && counts() == before {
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
