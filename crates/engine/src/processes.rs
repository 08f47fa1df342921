//! Many processes on one store: readers beside a writer, and several writers.
//!
//! `api/handle.rs` decides in which role a store is opened, and calls this folder:
//!
//! - Reads: a [`follower`] keeps its own indexes, and applies the log before each read. Its [`background`]
//!   tasks do that between reads. Its [`stand_ins`] let watches outlast a new open of the store.
//! - Writes: one [`member`] of a shared store is the leader. It holds the lock and runs a [`server`]. The
//!   others send it [`request`]s, and one of them takes over when it ends. The leader also grants all [`turns`].
//!   A [`watchdog`] ends the wait for a paused leader. The [`lock`] of an exclusive transaction moves to the next
//!   leader in a [`handover`].
//!
//! The files of this folder share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | head | A small mapped file, in which the writer publishes the end of the log. |
//! | flag | An advisory lock that other processes can see, and that ends with its process. |
//! | epoch | A number in the head file that grows with each new writer. |
//! | generation | One open of the store by a follower. |
//! | slot | A number that no other living member has. The leader keeps the member's receipts under it. |
//! | depose | To take over from a leader that is paused while idle. It goes on as an ordinary member. |
//! | permit | The right to change files. While the leader holds one, nobody can depose it. |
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

pub(crate) mod background;
pub(crate) mod follower;
mod handover;
mod head_reader;
mod lock;
pub(crate) mod member;
pub(crate) mod request;
mod server;
mod stand_ins;
pub(crate) mod turns;
mod watchdog;
