//! Creates and finds the namespaces that a write names.
//!
//! An entry that creates a namespace registers it before its own commit, and a replay finds it there. Calls
//! on namespaces have kinds of their own, so that an older node refuses them instead of ignoring a field.
//!
//! Invariant: the existing namespaces depend only on the entries before the write, so all nodes find the same
//! ones and refuse the same writes. The internal numbers of namespaces may differ between nodes: a node that
//! started from a snapshot does not know namespaces that were dropped before it. These numbers therefore
//! never leave a node.

use pentad_engine::Store;
use pentad_protocol::wire::{Write, operation::Kind};
use pentad_server::error::no_namespace;

use crate::error::{Error, ErrorKind, Result};

/// Creates the namespaces that a write asks for. After a crash, the replay of the entry finds those that
/// exist already.
pub(super) fn make(store: &Store, write: &Write) -> Result<()> {
    for operation in &write.operations {
        if let Some(Kind::MakeNamespace(namespace)) = &operation.kind {
            store.namespace(&namespace.name)?;
        }
    }
    Ok(())
}

pub(super) fn find(store: &Store, name: &str) -> Result<Option<Store>> {
    Ok(Some(keyspace(store, name)?))
}

/// Whether every node gets this error, because it follows from the write and the earlier entries and not from
/// the disk.
pub(super) fn is_deterministic(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::KeyNotFound | ErrorKind::LimitExceeded | ErrorKind::Unsupported
    )
}

/// Finds a keyspace by its name. The empty name means the main one.
pub(crate) fn keyspace(store: &Store, name: &str) -> Result<Store> {
    if name.is_empty() {
        return Ok(store.own_keyspace());
    }
    Ok(store.find_namespace(name)?.ok_or_else(|| no_namespace(name))?)
}
