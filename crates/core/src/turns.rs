//! Turns: short leases on keys, with which an optimistic transaction finishes under contention.
//!
//! | item | job |
//! | --- | --- |
//! | [`Retries`] | decides which [`Claim`] a transaction makes after a conflict |
//! | [`Queue`] | grants the turns of one store, and holds back other writes to their keys |
//! | [`KeySet`], [`Span`] | the keys of a turn or of a write |
//! | [`holding`] | keeps a thread from waiting for its own turn |
//! | `Lease` | lets the calls of an exclusive transaction renew its lock |
//! | `Watchdog` | takes the turn from a future that nobody polls |
//!
//! `docs/internals/transactions.md` has the design.

mod key_set;
mod lease;
mod queue;
mod retries;
mod span;
mod thread;
mod watchdog;

pub use key_set::KeySet;
#[doc(hidden)]
pub use lease::{Call, Lease, Observer, Renewals};
pub use queue::{FENCE, Queue, Ticket};
#[doc(hidden)]
pub use queue::{TURNED_AWAY, Timer};
pub use retries::{Claim, Retries};
pub use span::{Cut, Span, merge};
pub use thread::{holding, turn_of_thread};
#[doc(hidden)]
pub use watchdog::Watchdog;
