//! Completes the expiries of a watch that continues a snapshot. A store reports an expiry only to its open watches.
//!
//! | file | contents |
//! | --- | --- |
//! | `snapshots` | [`Snapshots`] finds the snapshot that a new watch continues |
//! | `snapshot_watch` | the watch that adds the missing expiries |
//! | `deadlines` | [`Deadlines`], which the watches of a bucket use too |

mod deadlines;
mod snapshot_watch;
mod snapshots;

pub use deadlines::Deadlines;
pub use snapshots::Snapshots;
