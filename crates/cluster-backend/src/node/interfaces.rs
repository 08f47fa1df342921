//! The asynchronous traits for a node, through its keyspace.

use crate::node::Node;

pentad_keyspace::forward!(ClientApi, KvBackend, AsyncDataStoreReader, AsyncDataStoreWriter for Node);
