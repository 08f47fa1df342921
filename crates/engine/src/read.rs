//! The read path: from a key, a range or a sequence to verified bytes in the log.
//!
//! A read takes a view, asks the index for the version that the view sees, and reads that entry from its
//! segment. It does not wait for the commit queue. Begin with [`get`].
//!
//! - Point reads: [`get`] has the short path, and [`lookup`] ends the general path. [`unpinned`] retries a read that
//!   races with garbage collection or compaction. [`entry`] finds the value and the metadata of a version,
//!   and [`value_reader`] reads a long value in pieces.
//! - Many rows: [`snapshot`] pins a view. [`range`] iterates over it in key order, and [`newest_first`] in
//!   commit order.
//! - Commits: [`commits`] reads the batch log, and [`watch`] follows it. [`deleted_keys`] expands range
//!   tombstones for both.
//! - [`system_entries`] reads the entries outside every keyspace.

pub(crate) mod commits;
mod deleted_keys;
mod dropped_namespaces;
pub(crate) mod entry;
pub(crate) mod get;
pub(crate) mod lookup;
pub(crate) mod newest_first;
pub(crate) mod range;
pub(crate) mod snapshot;
pub(crate) mod system_entries;
mod unpinned;
pub(crate) mod value_reader;
pub(crate) mod watch;
