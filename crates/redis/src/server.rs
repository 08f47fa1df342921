//! The Redis server of a node, and the state that its connections share.
//!
//! A program passes `Redis` to `serve_protocol`. The node then calls `serve` for each connection, which
//! runs a `Session`, and calls `work` for the background task of keyspace notifications. Both get a
//! `Gateway`, through which a protocol reaches the node: its store, its tokens and the other members.
//!
//! The server stores nothing but the keys of its clients. Scripts, cursors, subscriptions and event names
//! stay in memory, in `Shared`.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Instant;

use pentad_server::writes::WaitingRoom;
use pentad_server::{Connection, Gateway, Guest, Protocol};

use crate::backlog::BacklogFiles;
use crate::batcher::Batcher;
use crate::cursors::Cursors;
use crate::peers::{PROTOCOL, Unreachable};
use crate::pubsub::{Channels, Journal, Notifier};
use crate::scripts::Cache;
use crate::session::Session;

/// The Redis protocol, for [`Server::serve_protocol`](pentad_server::Server::serve_protocol).
#[derive(Debug, Default)]
pub struct Redis {
    /// Set by the first call of `serve` or `work`, because the state needs a gateway.
    shared: OnceLock<Arc<Shared>>,
}

// Programs may rely on these traits. A panic leaves the shared state valid, because its mutexes guard
// collections that are valid after each step.
impl std::panic::UnwindSafe for Redis {}
impl std::panic::RefUnwindSafe for Redis {}

/// The id of a token, and a namespace. The connections that agree in both share a batcher.
type BatcherKey = (String, Arc<str>);

/// The state that all Redis ports of a node share.
pub(crate) struct Shared {
    pub(crate) gateway: Gateway,
    pub(crate) started: Instant,
    pub(crate) counters: Counters,
    /// The last key of the page for each SCAN cursor.
    pub(crate) cursors: Cursors,
    /// The sources of scripts, by their digests.
    pub(crate) scripts: Cache,
    /// The subscriptions of this node.
    pub(crate) channels: Channels,
    /// The event names of recent commits, for keyspace notifications.
    pub(crate) journal: Journal,
    /// The watches that turn commits into keyspace notifications.
    pub(crate) notifier: Notifier,
    /// The members that do not answer the requests of this server.
    pub(crate) unreachable: Unreachable,
    /// Limits the temporary files for the requests of clients that read no replies.
    pub(crate) backlog_files: Arc<Mutex<BacklogFiles>>,
    /// Bounds the memory of the writes that wait for the lock of an exclusive transaction.
    pub(crate) waiting_room: WaitingRoom,
    /// A batcher ends with its last connection.
    batchers: Mutex<HashMap<BatcherKey, Weak<Batcher>>>,
}

#[derive(Default)]
pub(crate) struct Counters {
    /// All connections since the start.
    pub(crate) connections: AtomicU64,
    pub(crate) open_connections: AtomicU64,
    pub(crate) commands: AtomicU64,
    /// The plain reads that have found a value.
    pub(crate) hits: AtomicU64,
    /// The plain reads that have found no value.
    pub(crate) misses: AtomicU64,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("started", &self.started).finish_non_exhaustive()
    }
}

impl Shared {
    fn new(gateway: Gateway) -> Self {
        Self {
            channels: Channels::new(gateway.clone()),
            gateway,
            started: Instant::now(),
            counters: Counters::default(),
            cursors: Cursors::default(),
            scripts: Cache::default(),
            journal: Journal::default(),
            notifier: Notifier::default(),
            unreachable: Unreachable::default(),
            backlog_files: Arc::default(),
            waiting_room: WaitingRoom::default(),
            batchers: Mutex::default(),
        }
    }

    /// The batcher for the token of `caller` and for `namespace`. Starts a batcher if no connection uses one.
    pub(crate) fn batcher(self: &Arc<Self>, namespace: &Arc<str>, caller: &Guest) -> Arc<Batcher> {
        let mut batchers = locked(&self.batchers);
        let key = (caller.id().to_owned(), Arc::clone(namespace));
        if let Some(batcher) = batchers.get(&key).and_then(Weak::upgrade) {
            return batcher;
        }
        // Forget the batchers that have ended.
        batchers.retain(|_, batcher| batcher.strong_count() > 0);
        let batcher = Arc::new(Batcher::start(self, caller, namespace));
        batchers.insert(key, Arc::downgrade(&batcher));
        batcher
    }
}

impl Redis {
    /// The shared state. The node keeps it as the receiver of the Redis requests from other members. So a
    /// second Redis port of the node finds the same state, and does not make its own.
    fn shared(&self, gateway: &Gateway) -> Arc<Shared> {
        Arc::clone(self.shared.get_or_init(|| gateway.receiver(PROTOCOL, || Shared::new(gateway.clone()))))
    }
}

impl Protocol for Redis {
    const NAME: &'static str = "redis";
    const PLAIN_REFUSAL: &'static [u8] = b"-ERR this node takes encrypted connections only; use --tls\r\n";

    async fn serve(&self, connection: Connection, gateway: Gateway) {
        Session::run(self.shared(&gateway), gateway, connection).await;
    }

    async fn work(&self, gateway: Gateway) {
        self.shared(&gateway).discover_namespaces().await;
    }
}

/// Locks a mutex, also after a panic. The mutexes of this crate guard collections that are valid after each
/// step.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
