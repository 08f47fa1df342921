//! The servers of other protocols on this node, as receivers of relayed messages.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_protocol::Failure;

/// The state that all ports of one protocol share on a node. It answers the same protocol on other nodes.
pub trait Relay: Any + Send + Sync {
    /// Answers a message of [`Gateway::relay`](crate::Gateway::relay). The sender is a member of the cluster.
    fn answer(self: Arc<Self>, message: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>>;
}

/// The receivers by the name of their protocol. They refer to the node, so the node does not own them.
#[derive(Debug, Default)]
pub(crate) struct Relays(Mutex<HashMap<&'static str, Weak<dyn Relay>>>);

impl Relays {
    pub(crate) fn find(&self, name: &str) -> Option<Arc<dyn Relay>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name)?.upgrade()
    }

    pub(crate) fn find_or_add<R: Relay>(&self, name: &'static str, new: impl FnOnce() -> R) -> Arc<R> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get(name).and_then(Weak::upgrade)
            && let Ok(receiver) = (known as Arc<dyn Any + Send + Sync>).downcast()
        {
            return receiver;
        }
        let receiver = Arc::new(new());
        all.insert(name, Arc::<R>::downgrade(&receiver));
        receiver
    }
}
