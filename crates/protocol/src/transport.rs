//! `Transport`: carries calls to a server, over the network or within a process.

use crate::wire::{Failure, call, reply};

/// Executes calls that fit into one message. The network client is a transport, and so is a guest of a server.
///
/// The transport sets the deadline of a call, and numbers a write if it has to repeat it. A failed write was
/// not applied, unless the failure says that its outcome is unknown.
pub trait Transport: Send + Sync {
    /// Executes one call. The reply has the kind of the call.
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send;
}
