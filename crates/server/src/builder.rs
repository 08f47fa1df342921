//! `ServerBuilder`: the options of a server, and its start.
//!
//! The servers of a directory, of a bucket and of a cluster node all start through `start_backend`. They
//! differ only in their backend. The steps are:
//!
//! 1. Load the certificates, and check the addresses.
//! 2. Get the guard that keeps a second server away from the store, if the backend needs one.
//! 3. Bind the ports, and start the threads.
//! 4. Open the backend, and begin to answer on the ports.
//! 5. Run the last step of the backend's start, if it has one. A node enters its cluster in this step.
//!
//! The *host* is what every backend gets from its server: the runtime, the limits, and the connections to
//! other nodes.
//!
//! By default a server has at least two workers. On two processors, a single worker would take more writes per second.
//! But a client with thousands of calls would then delay all others four times as long.
//!
//! Invariant: a failed start releases the ports, so the caller can try again at once.

use std::net::TcpListener;
use std::num::NonZeroU32;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use pentad_keyspace::files::Files;
use pentad_keyspace::{Keyspace, SharedBucket, wait};
use pentad_protocol::security::{self, Credentials, NODE, Role, Security};

use crate::backend::Backend;
use crate::bucket::{self, BucketRole};
use crate::error::{Failure, Result, failure_of, io_failure, stopped};
use crate::guest::Guest;
use crate::host::{Host, spawn};
use crate::limits::Limits;
use crate::peers::{Peers, check_address};
use crate::server::{BoundAddresses, Server, Threads};
use crate::standalone::Standalone;
use crate::transport::{addresses_of, bind};
use crate::{grpc, monitoring};

/// An opened backend, and the last step of its start if it has one. That step runs once the ports answer.
type Opened = (Arc<dyn Backend>, Option<BoxFuture<'static, Result<()>>>);

/// The options of a server, with working defaults.
///
/// # Settings beside a local writer
///
/// Only the options of the process that leads a shared store apply.
///
/// | case | the server |
/// | --- | --- |
/// | the leader does not apply the server's `--retention`, `--size-max`, `--compress` or `history_bytes` | fails with `Locked`, and names the setting |
/// | the leader does not keep the history for `--etcd` or `whole_history` | warns, because reads at older revisions may fail |
/// | a later leader overrides a setting | warns in its log and on its status page |
#[derive(Clone, Debug)]
#[must_use = "a server runs when it is started"]
pub struct ServerBuilder {
    #[doc(hidden)]
    pub listen: Option<String>,
    #[doc(hidden)]
    pub limits: Limits,
    http: Option<String>,
    advertise: Option<String>,
    security: Security,
    threads: usize,
}

impl Server {
    /// The options of a new server.
    pub fn builder() -> ServerBuilder {
        let threads = std::thread::available_parallelism().map_or(2, usize::from).clamp(2, 8);
        ServerBuilder {
            listen: None,
            limits: Limits::default(),
            http: None,
            advertise: None,
            security: Security::default(),
            threads,
        }
    }
}

impl ServerBuilder {
    /// Serves clients and other nodes at `address` (`host:port`); port 0 takes a free port.
    ///
    /// Without [`ServerBuilder::security`] connections are neither encrypted nor authenticated, so the
    /// address must be 127.0.0.1 or \[::1\].
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = Some(address.into());
        self
    }

    /// Serves HTTP at `address` (`host:port`): `/metrics` for Prometheus, `/livez`, `/readyz`, and a status
    /// page at `/`. Port 0 takes a free port; see [`Server::http_address`].
    /// Off by default.
    ///
    /// These pages change nothing and contain no keys or values. But everyone who can reach the address sees
    /// the members and their load.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.http = Some(address.into());
        self
    }

    /// The address for other nodes and clients, if it differs from the one given to
    /// [`ServerBuilder::listen`]. Required if the server listens on all addresses of its machine, 0.0.0.0 or
    /// \[::\].
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Encrypts connections with the certificates in a directory, as created by `pentad certs node`. Other
    /// nodes then have to present a certificate of the same CA, and clients a token; see
    /// [`ServerBuilder::without_tokens`].
    pub fn security(mut self, security: Security) -> Self {
        self.security = security;
        self
    }

    /// Serves clients without a token on encrypted connections too. Everyone who can reach the server may
    /// then do everything.
    pub fn without_tokens(mut self) -> Self {
        self.limits.asks_for_tokens = false;
        self
    }

    /// The maximum number of connections from clients and other nodes. The server closes further ones
    /// immediately. Other nodes have 64 additional connections, so that many clients cannot separate the
    /// nodes. Default: 4,096. Each connection needs a file descriptor, and so do the files of the server.
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.limits.connections = connections.max(1);
        self
    }

    /// The maximum number of concurrent streams and requests on one connection. Further ones wait. Default:
    /// 1,024.
    pub fn streams_max(mut self, streams: u32) -> Self {
        self.limits.streams = streams.max(1);
        self
    }

    /// The memory for the requests and unread replies of all clients, on all ports. Beyond it, large calls
    /// wait, and the server disconnects stalled clients. Default: 256 MiB; at least 64 MiB, the longest
    /// message.
    pub fn call_bytes_max(mut self, bytes: u64) -> Self {
        self.limits.call_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self
    }

    /// The maximum number of change streams. The server refuses further ones, and their clients try another
    /// node. Each stream keeps a part of the log from being dropped. Default: 1,024.
    pub fn watches_max(mut self, watches: usize) -> Self {
        self.limits.watches = watches;
        self
    }

    /// The maximum number of calls per second for each token. The server refuses further ones. A token that
    /// was silent may make the calls of one second at once. Default: no limit.
    pub fn calls_per_token_max(mut self, calls_per_second: u32) -> Self {
        self.limits.calls_per_token = NonZeroU32::new(calls_per_second);
        self
    }

    /// The number of threads of the server's runtime. Default: one for each processor, 2 to 8.
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads.max(1);
        self
    }

    /// Serves the store of `keyspace` on threads of its own. Your program may go on using the store. Each
    /// write of a client is durable when it is answered, whatever the options of the store say. A
    /// directory verifies each value at every read from here on, also for your program.
    ///
    /// # Errors
    ///
    /// - `InvalidInput`: other machines reach the address but there are no certificates, the certificates are
    ///   unusable, or the keyspace is a namespace or cannot apply a repeated write once;
    /// - `Locked`: the store has a server already, or another writer leads it and overrides its options;
    /// - `Io`: a port cannot be opened.
    pub fn start(self, keyspace: Arc<dyn Keyspace>) -> pentad_keyspace::Result<Server> {
        // The lock is taken here already, so the closure only checks the keyspace and hands the lock on. A
        // keyspace without files has no lock.
        let lock = keyspace.files().map(Files::lock_for_server).transpose()?;
        let check_and_lock = || check_servable(&*keyspace).map(|()| lock);
        Ok(self.start_backend(check_and_lock, |host, address, _| {
            let backend = Arc::new(Standalone::new(host, address, Arc::clone(&keyspace)));
            spawn(Arc::clone(&backend).run());
            Ok((backend, None))
        })?)
    }

    /// Serves a bucket together with other servers. They talk to each other, so each must
    /// [listen](Self::listen).
    ///
    /// # Errors
    ///
    /// As [`ServerBuilder::start`], and those of the bucket.
    pub fn start_bucket(
        self,
        bucket: Arc<dyn SharedBucket>,
        role: BucketRole,
    ) -> pentad_keyspace::Result<Server> {
        // The servers of a bucket share it, so there is nothing to lock.
        let no_lock = || Ok(());
        let open = |host, address, (): &()| {
            let backend = bucket::start(host, address, bucket, role).map_err(failure_of)?;
            Ok((backend, None))
        };
        Ok(self.start_backend(no_lock, open)?)
    }

    /// Starts a server with any backend.
    ///
    /// `lock` returns a guard that keeps other servers away from the store. It runs before the ports are
    /// bound, and the guard is held until the threads of the server have ended. `open` opens the backend. It
    /// gets the host, the address under which others reach this server, and the guard.
    #[doc(hidden)]
    pub fn start_backend<L: Send + 'static>(
        &self,
        lock: impl FnOnce() -> Result<L>,
        open: impl FnOnce(Arc<Host>, String, &L) -> Result<Opened>,
    ) -> Result<Server> {
        let credentials = Credentials::load(&self.security, Role::Node).map_err(Failure::invalid)?;
        let is_encrypted = credentials.is_some();
        let listen_addresses =
            self.listen.as_deref().map(|listen| addresses_of(listen, is_encrypted)).transpose()?;
        if let Some(advertise) = &self.advertise {
            check_address(advertise).map_err(Failure::invalid)?;
        }
        let store_guard = lock()?;

        let listener = listen_addresses.as_deref().map(bind).transpose()?;
        let http = self.http.as_deref().map(monitoring::bind).transpose()?;
        let address = self.advertised_address(listener.as_ref())?;
        if let Some(credentials) = &credentials
            && !address.is_empty()
        {
            // Other nodes and clients would refuse a certificate that does not name this address.
            security::check_address(&credentials.directory().join(NODE), &address)
                .map_err(Failure::invalid)?;
        }
        let bound = BoundAddresses {
            protocol: listener.as_ref().and_then(|listener| listener.local_addr().ok()),
            http: http.as_ref().and_then(|listener| listener.local_addr().ok()),
        };

        let (mut threads, runtime) = Threads::start(self.threads)?;
        let peers = Peers::new(credentials, bound.protocol.map(|address| address.ip()));
        let host = Host::new(runtime.clone(), peers, self.limits);
        let open_and_serve = || {
            let _entered = runtime.enter();
            let opened = open(Arc::clone(&host), address, &store_guard)?;
            serve(&host, opened, listener, http)
        };
        let served = open_and_serve();
        // `threads` keeps the guard even after a failed start, because tasks may use the store until the
        // threads have ended.
        threads.lock = Box::new(store_guard);
        match served {
            Ok(owner) => Ok(Server::new(owner, threads, bound)),
            Err(failure) => {
                // The tasks of the server own the ports, so the ports are free once the threads have ended.
                host.begin_closing();
                wait(threads.end());
                Err(failure)
            }
        }
    }

    /// The address under which others reach this server; empty if it does not listen.
    fn advertised_address(&self, listener: Option<&TcpListener>) -> Result<String> {
        let Some(listener) = listener else {
            return Ok(String::new());
        };
        if let Some(address) = &self.advertise {
            return Ok(address.clone());
        }
        let bound =
            listener.local_addr().map_err(|error| io_failure("read the address of the socket", &error))?;
        if bound.ip().is_unspecified() {
            let text = format!(
                "others cannot reach the node at {bound}, which stands for all addresses of this machine: \
                 pass the HOST:PORT for other nodes with --advertise"
            );
            return Err(Failure::invalid(text));
        }
        Ok(bound.to_string())
    }
}

/// Refuses a namespace, and a keyspace that would apply the retry of a client's write a second time.
fn check_servable(keyspace: &dyn Keyspace) -> Result<()> {
    if !keyspace.name().is_empty() {
        return Err(Failure::invalid(
            "a server serves a whole store; a token can limit a client to a namespace",
        ));
    }
    if !keyspace.applies_requests_once() {
        return Err(Failure::invalid(format!(
            "{} would apply a repeated write twice; serve a directory, or a bucket with `start_bucket`",
            keyspace.place()
        )));
    }
    Ok(())
}

/// Starts the background tasks and the ports, and waits for the last step of the backend's start. Returns the
/// guest with all rights, which stands for the program itself. Call this within the runtime.
fn serve(
    host: &Arc<Host>,
    opened: Opened,
    grpc_listener: Option<TcpListener>,
    http_listener: Option<TcpListener>,
) -> Result<Guest> {
    let (backend, last_step) = opened;
    let owner = Guest::owner(Arc::clone(host), backend);
    spawn(Arc::clone(&host.accounts).sweep());
    spawn(monitoring::monitor_size(Arc::clone(&owner.service)));
    // HTTP comes first, because it also reports why a server is not ready yet.
    if let Some(listener) = http_listener {
        monitoring::start(&owner.service, listener)?;
    }
    if let Some(listener) = grpc_listener {
        grpc::serve(&owner.service, listener)?;
    }
    if let Some(step) = last_step {
        // The step runs on the server's threads, and this thread blocks. The caller may itself be a Tokio
        // task, whose cooperative budget is not refilled while it blocks, so the wait is exempt from that
        // budget. The outer error means that the step was cancelled or has panicked.
        let step_result = wait(tokio::task::unconstrained(spawn(step))).map_err(|_| stopped())?;
        step_result?;
    }
    Ok(owner)
}
