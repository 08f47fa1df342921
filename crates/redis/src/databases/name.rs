//! The names of databases. Database 0 is the main keyspace, and every other one is the namespace of its name.

use std::sync::Arc;

use crate::refusal::{Refusal, wrong};

/// The longest name of a namespace.
const NAME_BYTES_MAX: usize = 255;

/// The namespace for the argument of SELECT.
pub(crate) fn namespace_of(database: &[u8]) -> Result<Arc<str>, Refusal> {
    match std::str::from_utf8(database) {
        Ok("0") => Ok("".into()),
        Ok(name) if name.len() <= NAME_BYTES_MAX => Ok(name.into()),
        _ => wrong("invalid DB index"),
    }
}

/// Whether a namespace is a database that Redis's clients select by its number.
pub(super) fn is_numbered(namespace: &str) -> bool {
    namespace.parse::<u32>().is_ok_and(|number| number > 0 && number.to_string() == namespace)
}

/// The name of a namespace for clients.
pub(crate) fn database_of(namespace: &str) -> &str {
    if namespace.is_empty() { "0" } else { namespace }
}
