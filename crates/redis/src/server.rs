//! The Redis server of a node, and the state that its connections share.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Instant;

use pentad_cluster_backend::{Connection, Gateway, Protocol};
use pentad_keyspace::Keyspace;

use crate::batcher::Batcher;
use crate::cursors::Cursors;
use crate::session::Session;

/// The Redis protocol, for [`Node::serve_protocol`](pentad_cluster_backend::Node::serve_protocol).
#[derive(Debug, Default)]
pub struct Redis {
    shared: Arc<Shared>,
}

/// The token of the commands, and their namespace.
type BatcherKey = (String, String);

/// The state that connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) cursors: Cursors,
    pub(crate) started: Instant,
    connections: AtomicU64,
    batcher: Mutex<HashMap<BatcherKey, Weak<Batcher>>>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            cursors: Cursors::default(),
            started: Instant::now(),
            connections: AtomicU64::new(0),
            batcher: Mutex::default(),
        }
    }
}

impl Shared {
    /// The queue of the commands that come with `token`; without one it is empty.
    pub(crate) fn batcher(&self, token: &str, keyspace: Arc<dyn Keyspace>) -> Arc<Batcher> {
        let mut all = self.batcher.lock().unwrap_or_else(PoisonError::into_inner);
        let name = (token.to_owned(), keyspace.name().to_owned());
        if let Some(batcher) = all.get(&name).and_then(Weak::upgrade) {
            return batcher;
        }
        all.retain(|_, batcher| batcher.strong_count() > 0);
        let batcher = Arc::new(Batcher::start(keyspace));
        all.insert(name, Arc::downgrade(&batcher));
        batcher
    }

    /// A new connection id.
    pub(crate) fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Protocol for Redis {
    const PLAIN_REFUSAL: &'static [u8] = b"-ERR this node takes encrypted connections only; use --tls\r\n";

    async fn serve(&self, connection: Connection, gateway: Gateway) {
        Session::new(Arc::clone(&self.shared), gateway).run(connection).await;
    }
}
