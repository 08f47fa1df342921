//! Change streams: all retained and all new commits, in order, each exactly once.
//!
//! Invariant: a [`Watch`] reads commits from the log by sequence, whether they are old or new. So there is
//! neither a gap nor a repeat between replay and live changes, no queue that a slow reader could fill, and no
//! work for a writer: it rings a bell after its callers have their results. Expiries have no sequence and are
//! not in the log; a bounded list in the index reports them.

mod event;
mod filter;
mod into_stream;
mod record;
mod stream;

pub use event::{WatchEvent, WatchedChange, WatchedCommit};
pub use filter::WatchFilter;
pub use into_stream::WatchStream;
pub use stream::Watch;
