//! The read path.

pub(crate) mod commits;
pub(crate) mod deleted_keys;
pub(crate) mod entry;
pub(crate) mod get;
pub(crate) mod lookup;
pub(crate) mod newest_first;
pub(crate) mod range;
pub(crate) mod snapshot;
pub(crate) mod system_entries;
pub(crate) mod unpinned;
pub(crate) mod value_reader;
pub(crate) mod watch;
