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
//! The *holder* of a lock is its exclusive transaction. An *entry* of the queue is a turn or a write. It has a
//! *number*, which gives its order of arrival, and a turn also has a random *id*, by which its commit names it. The
//! keys of a write are *unknown* if the queue cannot see them, and then overlap those of every entry.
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
pub use lease::{Call, CallStyle, Lease, Observer, Renewals};
pub use queue::{FENCE, Queue, Ticket};
#[doc(hidden)]
pub use queue::{TURNED_AWAY, Timer};
pub use retries::{Claim, RangeExtent, Retries};
pub use span::{Cut, Span, merge};
pub use thread::{holding, turn_of_thread};
#[doc(hidden)]
pub use watchdog::Watchdog;
