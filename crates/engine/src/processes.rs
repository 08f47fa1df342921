//! Many processes on one store: readers beside a writer, and several writers.
//!
//! Begin with [`handle`], which decides how a store is opened and where its commits go.
//!
//! - Reads: a [`follower`] keeps its own indexes, and applies the log before each read. Its [`background`]
//!   tasks do that between reads. Its [`stand_ins`] let watches outlast a new open of the store.
//! - Writes: one [`member`] of a shared store is the *leader*. It holds the lock and runs a [`server`]. The
//!   others send it [`request`]s, and one of them takes over when it ends. The leader also grants all [`turns`].
//!   A [`watchdog`] ends the wait for a paused leader. The [`lock`] of an exclusive transaction moves to the next
//!   leader in a [`handover`].
//! - Clients: [`serving`] admits one network server, if the leader applies its options.
//!
//! `docs/internals/processes.md` has the protocol and its reasons.
//!
//! These parts of the engine share that work:
//!
//! | code | job |
//! | --- | --- |
//! | `env/ipc/` | flags, shared words, sockets, inotify |
//! | `log/head.rs`, `log/publisher.rs` | the signals, and the writer's duties |
//! | `log/leadership.rs` | the locks of an idle leader |
//! | `open/observe.rs`, `open/replayer.rs`, `open/follow.rs` | a reader's open, its replay, and its promotion |
//! | `processes/` | generations, members, the leader's server |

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
mod stand_ins;
pub(crate) mod turns;
mod watchdog;
