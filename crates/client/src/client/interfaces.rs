//! The five traits for a client, through one of two keyspaces.

use std::sync::{Arc, OnceLock};

use pentad_keyspace::{Interfaces, forward};

use super::handle::Client;
use crate::keyspace::Remote;

/// The keyspaces of a client. Each is made at its first use.
#[derive(Debug, Default)]
pub(super) struct Keyspaces {
    /// Calls on the runtime that the client was created on, which saves two wakeups for each call.
    direct: OnceLock<Interfaces>,
    /// Calls on a private runtime, for callers that may block or have no runtime.
    detached: OnceLock<Interfaces>,
}

impl Client {
    pub(crate) fn direct_interfaces(&self) -> &Interfaces {
        self.keyspaces.direct.get_or_init(|| Interfaces(Arc::new(Remote::direct(self.without_keyspaces()))))
    }

    pub(super) fn detached_interfaces(&self) -> &Interfaces {
        self.keyspaces
            .detached
            .get_or_init(|| Interfaces(Arc::new(Remote::detached(self.without_keyspaces()))))
    }

    /// A handle for one of the keyspaces to own. A clone would form a reference cycle with that keyspace.
    fn without_keyspaces(&self) -> Self {
        self.with_deadline(self.deadline)
    }
}

/// These traits have only asynchronous methods.
mod direct {
    use super::{Client, Interfaces, forward};

    trait Direct {
        fn interfaces(&self) -> &Interfaces;
    }

    impl Direct for Client {
        fn interfaces(&self) -> &Interfaces {
            self.direct_interfaces()
        }
    }

    forward!(KvBackend, ClientApi for Client);
}

/// These traits have methods that block, and the caller may block the runtime of the client.
mod detached {
    use super::{Client, Interfaces, forward};

    trait Detached {
        fn interfaces(&self) -> &Interfaces;
    }

    impl Detached for Client {
        fn interfaces(&self) -> &Interfaces {
            self.detached_interfaces()
        }
    }

    forward!(AsyncDataStoreReader, AsyncDataStoreWriter, StoreEngine for Client);
}
