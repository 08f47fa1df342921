//! The write path, with group commit: many callers wait, and one group leader writes for all of them.
//!
//! Begin with [`leader`], which has the steps of a group in order. A commit passes through these modules:
//!
//! 1. The caller fills a [`batch`], and [`committer`] queues it as a [`job`]. [`future`] does the same
//!    without blocking. The batch first waits for the [`turns`] of transactions on its keys.
//! 2. [`queue`] chooses the group leader and gives it the waiting jobs.
//! 3. [`evaluate`] checks the conditions, and converts each job to a [`step`], which may have an [`item`] per entry.
//!    The [`overlay`] holds the earlier commits of the group.
//! 4. [`encode`] builds the frames, with the revision of each key. The [`leader`] writes and syncs them.
//! 5. [`publish`] updates the index and makes the commits visible.
//!
//! [`stream`] writes a long value to its own file before the commit, and [`linking`] refers to values that a
//! record log has written. [`range_tombstones`] and [`settings`] track the store's own system entries.
//! [`wire`] and [`receipt`] serve the commits of other processes, and [`leader::recorded`] those of a replica.
//! [`planted`] holds the bugs that the crash tests must catch.
//!
//! The files of this folder share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | job | A commit, a sync, or a prune, which drops the oldest commits from the batch log. |
//! | step | An evaluated job. The step of a commit has a *plan* of the entries to write: blind puts, or *items*. |
//! | overlay | The changes of the earlier commits of a group, which the index lacks. |
//! | subject | The name of an entry in the whole store: its key or a hash alone, with its namespace. |
//! | plain put | A put whose value is in the memory of the batch, and not in a store or a stream. |
//! | receipt | A system entry that records the result of a commit, for a repeat of its request. |
//! | poison | To make the store refuse all writes until it is opened again. |

pub(crate) mod batch;
pub(crate) mod committer;
mod encode;
mod evaluate;
pub(crate) mod executor;
pub(crate) mod future;
mod item;
pub(crate) mod job;
pub(crate) mod leader;
mod linking;
mod overlay;
mod planted;
mod publish;
pub(crate) mod queue;
pub(crate) mod range_tombstones;
pub(crate) mod receipt;
pub(crate) mod settings;
mod step;
pub(crate) mod stream;
pub(crate) mod turns;
pub(crate) mod wire;
