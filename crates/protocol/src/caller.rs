//! `Caller` and `CompleteCaller`: execute calls, over the network or in the same process.
//!
//! Invariant of every implementation: a reply is complete. A failed write was not applied, unless the failure
//! says that its outcome is unknown.

use crate::staging;
use crate::wire::{Failure, MembersResponse, call, reply};

/// Executes calls: the network client, or a node in this process.
///
/// **New programs use `pentad_any::AsyncStore`** for code that runs on both, or the trait
/// [`Keyspace`](pentad_keyspace::Keyspace) below it. A client and a node each have a method `keyspace`.
///
/// The implementation sets the deadline of a call, and returns a failure when it ends. A write without a
/// request id gets one if the implementation needs it to repeat the write safely.
pub trait Caller: Send + Sync {
    /// Executes one call. The reply has the kind of the call.
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send;

    /// The present members and leader.
    fn members(&self) -> impl Future<Output = Result<MembersResponse, Failure>> + Send;

    /// The limits for which `KvBackend` has error kinds of its own.
    fn limits(&self) -> InterfaceLimits {
        InterfaceLimits::default()
    }
}

impl<C: Caller> Caller for &C {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        (**self).call(kind)
    }

    fn members(&self) -> impl Future<Output = Result<MembersResponse, Failure>> + Send {
        (**self).members()
    }

    fn limits(&self) -> InterfaceLimits {
        (**self).limits()
    }
}

/// Sends each call as one message, so that the calls of an upload can build on it. For the other crates of Pentad.
#[doc(hidden)]
pub trait CompleteCaller: Send + Sync {
    /// Executes one call. The reply has the kind of the call.
    fn call_complete(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send;

    /// Executes a call of any size. A write that does not fit into one message is uploaded in several steps, and
    /// then committed at once.
    fn call_staged(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        async move {
            match kind {
                call::Kind::Write(request) => Ok(reply::Kind::Write(staging::write(self, request).await?)),
                kind => self.call_complete(kind).await,
            }
        }
    }
}

/// The limits of `KvBackend`, which returns `InvalidKey`, `ValueTooLarge` and `QuotaExceeded` beyond them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceLimits {
    /// Longest key in bytes.
    pub key_bytes_max: usize,
    /// Longest value in bytes.
    pub kv_value_bytes_max: usize,
    /// Maximum number of live keys in the store after a write; `None` is no limit.
    pub kv_keys_max: Option<u64>,
}

impl Default for InterfaceLimits {
    fn default() -> Self {
        Self {
            key_bytes_max: crate::limits::KEY_BYTES_MAX,
            kv_value_bytes_max: crate::limits::STAGED_BYTES_MAX,
            kv_keys_max: None,
        }
    }
}
