//! The verbs that inspect, check, compact, back up and repair a whole store.

pub(crate) mod backup;
pub(crate) mod backups;
pub(crate) mod bound;
mod charts;
pub(crate) mod compact;
pub(crate) mod follow;
mod prefixes;
pub(crate) mod repair;
pub(crate) mod restore;
mod space;
pub(crate) mod stats;
pub(crate) mod verify;
