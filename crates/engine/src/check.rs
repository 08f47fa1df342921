//! Checks stored bytes against their checksums. Nothing in this folder writes to the store.
//!
//! [`verifier`] does the work: it reads segments frame by frame and collects the damage in a report. Two
//! callers decide which segments it reads, and how fast. [`verify`] checks a whole store on request; begin
//! there. [`scrub`] checks an open store slowly in the background. [`segment`] has the rules, which backups share.
//!
//! [`indexes`] compares the indexes with the log. [`locked_store`] locks a store that may be too damaged to open.

pub(crate) mod indexes;
pub(crate) mod locked_store;
pub(crate) mod scrub;
pub(crate) mod segment;
pub(crate) mod verifier;
pub(crate) mod verify;
