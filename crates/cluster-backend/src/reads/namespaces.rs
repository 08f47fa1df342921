//! Lists the namespaces of a store, and finds one by its name.
//!
//! Invariant: an unknown name is refused, and never taken for another keyspace. The empty name means the
//! default keyspace.

use pentad_client::wire::NamespacesResponse;
use pentad_client::{Failure, FailureKind};
use pentad_engine::{Store, escape_key};

use super::view::check_answer;
use crate::error::failure_of;

/// Maximum bytes of framing for each name in a response.
const AROUND_BYTES: usize = 4;

/// Finds a keyspace by its name.
///
/// # Errors
///
/// `KEY_NOT_FOUND` if there is no such namespace; `DAMAGED` if the store cannot read its namespaces.
pub(crate) fn keyspace(store: &Store, name: &str) -> Result<Store, Failure> {
    if name.is_empty() {
        return Ok(store.own_keyspace());
    }
    let found = store.find_namespace(name).map_err(|error| failure_of(&error))?;
    found.ok_or_else(|| no_namespace(name))
}

pub(crate) fn no_namespace(name: &str) -> Failure {
    Failure::new(FailureKind::KeyNotFound, format!("there is no namespace {}", escape_key(name.as_bytes())))
}

pub(super) fn list(store: &Store) -> Result<NamespacesResponse, Failure> {
    // Read the sequence before the names, so that the names are not older than the reported commit.
    let applied_sequence = store.sequence().0;
    let names = store.namespaces();
    check_answer("the list of namespaces", names.iter().map(|name| name.len() + AROUND_BYTES).sum())?;
    Ok(NamespacesResponse { names, fault: store.stats().namespaces_fault, applied_sequence })
}
