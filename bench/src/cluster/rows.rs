//! The loads that the clusters take.

use super::load::{Load, Operation, VALUE_BYTES};

/// A load but for its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) operation: Operation,
    pub(super) callers: u32,
}

impl Row {
    pub(super) const PUT_ONE: Self = Self { operation: Operation::Put, callers: 1 };
    pub(super) const PUT: Self = Self { callers: 100, ..Self::PUT_ONE };
    pub(super) const INCREMENT: Self = Self { operation: Operation::Increment, ..Self::PUT };
    pub(super) const SWAP: Self = Self { operation: Operation::Swap, ..Self::PUT };
    pub(super) const LINEARIZABLE: Self = Self { operation: Operation::Linearizable, ..Self::PUT };
    pub(super) const LEASE: Self = Self { operation: Operation::Lease, ..Self::PUT };

    pub(super) fn load(self, millis: u64) -> Load {
        Load { operation: self.operation, callers: self.callers, value_bytes: VALUE_BYTES, millis }
    }
}

/// How the callers reach a cluster.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Way {
    /// They run in the leader's process.
    Embedded,
    Client,
    EtcdProtocol,
}
