//! The place of a verb's data: a directory on this machine, the nodes of a cluster, or a bucket (`bucket/`).
//!
//! Invariant: a verb does not know which one it is. It reads through [`Look`] and writes through [`Alter`],
//! and each place refuses what it cannot do. `session.rs` selects the place from the arguments. Verbs that
//! work on the files of a store open the directory themselves, or have [`Nodes`] do the work.

mod change;
mod local;
mod nodes;
mod remote;
mod seam;

#[cfg(any(test, feature = "object"))]
pub(crate) use change::Done;
pub(crate) use change::{Bounds, Change, Content};
pub(crate) use local::{LocalAlter, LocalLook};
pub(crate) use nodes::Nodes;
pub(crate) use remote::Remote;
pub(crate) use seam::{Alter, Changes, Commit, CommitChange, Kept, Listing, Look, Seen, WatchWanted};
#[cfg(feature = "object")]
pub(crate) use {
    change::Info,
    seam::{Aged, Readers, Rows, first_of_newest},
};
