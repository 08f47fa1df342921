//! Three real processes of `pentad serve` on one machine, with clients that use the network.

#[path = "../support/replica.rs"]
mod replica;

mod cancelled_calls;
mod clock_offset;
mod forwarded;
mod maintenance;
pub(crate) mod processes;
mod recovery;
mod scenarios;
mod secure;
mod shared_store;
mod shutdown;
mod size_bound;
mod standalone;
mod supervisor;
mod views;
mod writer;
