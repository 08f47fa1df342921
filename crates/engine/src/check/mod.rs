//! Checks stored bytes against their checksums.

pub(crate) mod inspect;
pub(crate) mod report;
pub(crate) mod scrub;
pub(crate) mod verification;
pub(crate) mod verify;
