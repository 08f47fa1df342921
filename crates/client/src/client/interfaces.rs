//! The five traits for a client, through its keyspace.

use pentad_keyspace::{Interfaces, forward};

use super::handle::Client;

/// These traits run on the runtime of the client, which saves two wakeups for each call.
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
