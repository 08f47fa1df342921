//! The loads of a run, and the systems that take them.

use super::load::{Load, Operation, VALUE_BYTES};

/// The system under load, and the place of its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    /// The callers are in the process of the leader.
    Embedded,
    /// The callers are in a process of their own, with the network client.
    Wire,
    /// etcd, over its own gRPC.
    Etcd,
    /// d-engine, with the callers in the process of the leader.
    DEngineEmbedded,
    /// d-engine, with its network client.
    DEngineWire,
    /// Unary gRPC with a handler that does nothing.
    Unary,
}

impl Column {
    pub(super) const ALL: [Self; 6] =
        [Self::Embedded, Self::Wire, Self::Etcd, Self::DEngineEmbedded, Self::DEngineWire, Self::Unary];

    /// As it stands above the tables.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Embedded => "pentad, embedded",
            Self::Wire => "pentad, over the wire",
            Self::Etcd => "etcd, over the wire",
            Self::DEngineEmbedded => "d-engine, embedded, no sync",
            Self::DEngineWire => "d-engine, over the wire, no sync",
            Self::Unary => "bare unary gRPC",
        }
    }

    /// Whether it answers such a load.
    pub(super) fn takes(self, row: Row) -> bool {
        match self {
            Self::Embedded | Self::Wire | Self::DEngineEmbedded | Self::DEngineWire => true,
            Self::Etcd => row.operation != Operation::Lease,
            // A call is a call, whatever it would be for.
            Self::Unary => row.operation == Operation::Put,
        }
    }
}

/// A load but for its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) operation: Operation,
    pub(super) callers: u32,
    value_bytes: usize,
}

impl Row {
    pub(super) const PUT_ONE: Self = Self { operation: Operation::Put, callers: 1, value_bytes: VALUE_BYTES };
    pub(super) const PUT: Self = Self { callers: 100, ..Self::PUT_ONE };
    pub(super) const INCREMENT: Self = Self { operation: Operation::Increment, ..Self::PUT };
    pub(super) const SWAP: Self = Self { operation: Operation::Swap, ..Self::PUT };
    pub(super) const LINEARIZABLE: Self = Self { operation: Operation::Linearizable, ..Self::PUT };
    pub(super) const LEASE: Self = Self { operation: Operation::Lease, ..Self::PUT };
    pub(super) const EVENTUAL: Self = Self { operation: Operation::Eventual, ..Self::PUT };
    pub(super) const PUT_LONG: Self = Self { value_bytes: 16 << 10, ..Self::PUT };
    /// The long values come last, because the reads expect ordinary ones.
    pub(super) const ALL: [Self; 6] =
        [Self::PUT_ONE, Self::PUT, Self::LINEARIZABLE, Self::LEASE, Self::EVENTUAL, Self::PUT_LONG];

    pub(super) fn load(self, millis: u64) -> Load {
        Load { operation: self.operation, callers: self.callers, value_bytes: self.value_bytes, millis }
    }

    pub(super) fn name(self) -> String {
        let what = match self.operation {
            Operation::Put if self == Self::PUT_LONG => "put of 16 KiB",
            Operation::Put => "put",
            Operation::Increment => "increment",
            Operation::Swap => "compare-and-swap",
            Operation::Linearizable => "linearizable read",
            Operation::Lease => "lease read",
            Operation::Eventual => "eventual read",
        };
        match self.callers {
            1 => format!("{what}, 1 caller"),
            callers => format!("{what}, {callers} callers"),
        }
    }
}
