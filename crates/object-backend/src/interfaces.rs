//! The five traits of `ObjectBackend`, which `pentad-keyspace` implements over its keyspace.
//!
//! Invariant: only `ClientApi` promises linearizable reads, so only its reads make a reader catch up. The other traits
//! read the reader's last refresh, which costs no request for a cached key.

/// Implements traits over one of the two keyspaces of a backend.
macro_rules! forward_to {
    ($field:ident: $($name:ident),+) => {
        const _: () = {
            trait Target {
                fn interfaces(&self) -> &pentad_keyspace::Interfaces;
            }

            impl Target for crate::ObjectBackend {
                fn interfaces(&self) -> &pentad_keyspace::Interfaces {
                    &self.$field
                }
            }

            pentad_keyspace::forward!($($name),+ for crate::ObjectBackend);
        };
    };
}

forward_to!(as_requested: ClientApi);
forward_to!(eventual: AsyncDataStoreReader, AsyncDataStoreWriter, StoreEngine, KvBackend);
