//! Opens and closes stores.
//!
//! Begin with [`load`], which has all steps of an open:
//!
//! 1. Check the identity of the [`directory`], and take its lock.
//! 2. Find the [`checkpoint`], and replay the log after it. Without a checkpoint, replay the whole log.
//! 3. [`rebuild`] the indexes: from all entries, or by applying the [`tail`] of the log to the checkpoint.
//! 4. Load the range tombstones ([`ranges`]) and the [`namespaces`] from the system entries.
//! 5. A [`writer`] also makes the log writable, and records its settings.
//!
//! The result is an [`open_store`]. It owns the state, the committer and the background threads, and closes
//! them in order.
//!
//! A reader beside a writer takes no lock. It must [`observe`] the store first, and a [`replayer`] then keeps it
//! up to date. [`follow`] has these steps, and the promotion of a reader to the writer.
//!
//! [`verify`] is here because it opens a store to check its indexes, and [`history`] because it opens one to read
//! older commits.

mod checkpoint;
pub(crate) mod directory;
pub(crate) mod follow;
pub(crate) mod history;
mod load;
pub(crate) mod namespaces;
pub(crate) mod observe;
pub(crate) mod open_store;
mod ranges;
mod rebuild;
pub(crate) mod replayer;
mod tail;
pub(crate) mod verify;
mod writer;
