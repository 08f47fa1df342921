//! The data structures of expiry.
//!
//! Keys expire without a commit: a read compares the deadline of an entry with store time. These structures
//! keep the count of live keys exact, and tell the index which keys to drop. [`live_keys`] has the [`counts`] and
//! the deadlines, in a [`multiset`]. [`log`] keeps recent expiries for watches. The operations on the index
//! are in [`expire`](crate::index::expire).

mod counts;
mod live_keys;
mod log;
mod multiset;
mod sizes;

pub(crate) use live_keys::{Deadline, Deltas, FrozenLiveKeys, LiveKeys};
pub(crate) use log::{Expiry, Forgotten};
pub(crate) use multiset::Multiset;
pub use sizes::entry_size;
pub(crate) use sizes::{Sizes, size_in};
