//! The Redis server of a node, and the state that its connections share.
//!
//! The server stores nothing but the keys of its clients. Scripts, cursors, subscriptions and event names
//! stay in memory.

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
    shared: OnceLock<Arc<Shared>>,
}

// Programs may rely on these traits. A panic leaves the shared state valid, as `locked` explains.
impl std::panic::UnwindSafe for Redis {}
impl std::panic::RefUnwindSafe for Redis {}

/// The token of the commands, and their namespace.
type BatcherKey = (String, Arc<str>);

/// The state that all Redis ports of a node share.
pub(crate) struct Shared {
    pub(crate) gateway: Gateway,
    pub(crate) started: Instant,
    pub(crate) counters: Counters,
    pub(crate) cursors: Cursors,
    pub(crate) scripts: Cache,
    pub(crate) channels: Channels,
    pub(crate) journal: Journal,
    pub(crate) notifier: Notifier,
    pub(crate) unreachable: Unreachable,
    pub(crate) backlog_files: Arc<Mutex<BacklogFiles>>,
    pub(crate) waiting_room: WaitingRoom,
    batchers: Mutex<HashMap<BatcherKey, Weak<Batcher>>>,
}

/// The counters of INFO.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) connections: AtomicU64,
    pub(crate) open_connections: AtomicU64,
    pub(crate) commands: AtomicU64,
    pub(crate) hits: AtomicU64,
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
        let mut all = locked(&self.batchers);
        let name = (caller.id().to_owned(), Arc::clone(namespace));
        if let Some(batcher) = all.get(&name).and_then(Weak::upgrade) {
            return batcher;
        }
        all.retain(|_, batcher| batcher.strong_count() > 0);
        let batcher = Arc::new(Batcher::start(self, caller, namespace));
        all.insert(name, Arc::downgrade(&batcher));
        batcher
    }
}

impl Redis {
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

/// Locks a mutex, also after a panic. The mutexes of this crate guard collections that are valid after each step.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
