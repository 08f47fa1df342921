//! `BatchOp`: one write of an atomic batch.

use bytes::Bytes;

/// One write of [`ClientApi::batch`](crate::ClientApi::batch).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchOp {
    /// Stores a value without a deadline.
    Insert {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Deletes a key. A missing key is no error.
    Delete {
        /// The key.
        key: Bytes,
    },
}
