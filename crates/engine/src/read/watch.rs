//! Change streams: all retained and all new commits, in order, each exactly once.
//!
//! Begin with [`cursor`], which holds the position of a [`Watch`]. [`changes`] reads a commit
//! from the log, a [`WatchFilter`] selects its keys, and [`event`] defines the result. [`into_stream`] adapts a
//! watch to `futures`. [`dispatcher`] spares a watch the commits of other keys, and [`pruned`] their loss.
//! [`replaced`] finds most previous values.
//!
//! Invariant: a watch reads both old and new commits from the log, by sequence. So no gap or repeat separates
//! replay from live changes, and a slow reader fills no queue. The group leader only sends a notification,
//! after its callers have their results. Expiries are not in the log; the index keeps a bounded list of them.

mod changes;
mod cursor;
mod dispatcher;
mod event;
mod into_stream;
mod pruned;
mod replaced;

pub use cursor::Watch;
pub use event::{WatchEvent, WatchedChange, WatchedCommit};
pub use into_stream::WatchStream;
pub use pentad_core::WatchFilter;
