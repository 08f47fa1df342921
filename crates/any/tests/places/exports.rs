//! Each crate that implements the traits exports the names that their signatures and docs need.

macro_rules! check_exports {
    ($name:ident) => {{
        #[expect(unused_imports, reason = "the names only have to exist")]
        use $name::{
            AsyncDataStoreReader, AsyncDataStoreWriter, BatchOp, Bytes, ClientApi, ClientApiError,
            ClientApiResult, EntryMetadata, ErrorCode, KvBackend, KvError, LeaderHint, NodeMeta, NodeRole,
            NodeStatus, ReadConsistencyPolicy, ScanResult, StoreEngine, UnknownNumber, async_trait,
        };
        assert_eq!($name::key_hash(b"a"), 0xe6c6_32b6_1e96_4e1f);
    }};
}

/// Regression: a ported program needed further dependencies only to name `Bytes`, `ErrorCode` or `key_hash`.
#[test]
fn one_crate_suffices_for_the_five_traits() {
    check_exports!(pentad_any);
    check_exports!(pentad_client);
    check_exports!(pentad_cluster_backend);
    check_exports!(pentad_keyspace);
    check_exports!(pentad_local_backend);
    #[cfg(feature = "object")]
    check_exports!(pentad_object_backend);
}
