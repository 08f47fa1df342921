//! The events of a watch.

use bytes::Bytes;

use crate::numbers::{Sequence, Timestamp};
use crate::value::Value;

/// An event of a watch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WatchEvent {
    /// A commit that changed at least one of the watched keys.
    Commit(WatchedCommit),
    /// A watched key has expired. An expiry has no sequence. It is reported once, and only while a watch is
    /// open.
    Expired {
        /// The key.
        key: Bytes,
        /// The store time at which the entry expired.
        deadline: Timestamp,
        /// The commit that this event follows: up to it, the key was not written again.
        sequence: Sequence,
    },
}

/// A commit, with its changes to the watched keys.
#[derive(Clone, Debug)]
pub struct WatchedCommit {
    /// The sequence of the commit.
    pub sequence: Sequence,
    /// The store time of the commit.
    pub time: Timestamp,
    /// The changes to the watched keys, in the caller's order.
    pub changes: Vec<WatchedChange>,
}

/// One change to one key.
#[derive(Clone, Debug)]
pub struct WatchedChange {
    /// The key.
    pub key: Bytes,
    /// The new value, in place; `None` if the key was deleted.
    pub value: Option<Value>,
    /// The store time at which the value expires, if it has a deadline.
    pub deadline: Option<Timestamp>,
    /// The value right before the commit, if [`Watch::with_previous`](crate::Watch::with_previous) asked for
    /// it. `None` if the key was absent or had expired.
    pub previous: Option<Value>,
}
