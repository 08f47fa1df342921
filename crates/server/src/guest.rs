//! The keyspace as one client may use it: over the wire, through another protocol, or in the server's own program.
//!
//! The program that runs the server has a guest with all rights, the *owner*. A write goes straight to the
//! store if the backend has a *local writer*, that is, if the store is a plain directory in this process.
//! Otherwise it becomes a message of the wire protocol, which a Raft log can store and a server can forward.
//!
//! | file | contents |
//! | --- | --- |
//! | `handle` | [`Guest`] and its public methods |
//! | `calls`, `writes` | check and execute the calls of the wire protocol |
//! | `own_writes` | lets the embedding program read its own writes on a follower |
//! | `quotas` | limits the namespaces and uploads of limited tokens under a size bound |
//! | `reads` | lists the effects of the other reads, and has them checked |
//! | `store_calls` | the status, the namespaces and prunes |
//! | `keyspace`, `view`, `watch` | the traits of a keyspace, with these checks |
//! | `local`, `direct` | batches, turns and transactions that go straight to a store in this process |
//! | `point_reads` | a cheaper view for the keys of one pipeline |
//! | `many` | reads many values within the memory budget |
//! | `held_views`, `cursor` | the views that the server holds for a remote client, and the reads on them |
//! | `held_turns` | ends the turns of a remote client with its stream |
//! | `revocable_files` | takes the files of the store back from a backup that hangs |

mod calls;
mod cursor;
mod direct;
mod handle;
mod held_turns;
mod held_views;
mod keyspace;
mod local;
mod many;
mod own_writes;
mod point_reads;
mod quotas;
mod reads;
mod revocable_files;
mod store_calls;
#[cfg(test)]
mod tests;
mod view;
mod watch;
mod writes;

pub use handle::Guest;
pub(crate) use held_turns::HeldTurns;
pub(crate) use held_views::{HeldViews, ViewLimits};
pub(crate) use keyspace::GuestKeyspace;
pub use watch::Progress;
