//! Checks stored bytes against their checksums.

pub(crate) mod locked_store;
pub(crate) mod report;
pub(crate) mod scrub;
mod verifier;
pub(crate) mod verify;
