//! Many processes on one store: readers beside a writer, and several writers.
//!
//! Begin with [`handle`], which decides how a store is opened and where its commits go.
//!
//! - Reads: a [`follower`] keeps its own indexes, and applies the log before each read. Its [`background`]
//!   tasks do that between reads.
//! - Writes: one [`member`] of a shared store is the *leader*. It holds the lock and runs a [`server`]. The
//!   others send it [`request`]s, and one of them takes over when it ends. The leader also grants all [`turns`].
//!   A [`watchdog`] ends the wait for a paused leader. The [`lock`] of an exclusive transaction moves to the next
//!   leader in a [`handover`].
//! - Clients: [`serving`] admits one network server, if the leader applies its options.
//!
//! `docs/internals/processes.md` has the protocol and its reasons.

mod background;
mod follower;
pub(crate) mod handle;
mod handover;
mod head_reader;
mod lock;
mod member;
pub(crate) mod request;
mod server;
mod serving;
pub(crate) mod turns;
mod watchdog;
