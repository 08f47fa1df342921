//! A store of Pentad in the rows of SlateDB.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `layout.rs`, `log.rs` | the rows: entries, indexes, counters, the batch log |
//! | `source.rs`, `reading.rs`, `view.rs` | reading them, at one moment |
//! | `batch.rs`, `writer.rs`, `leader.rs` | from operations to rows, and from many commits to one write |
//! | `stream.rs` | values that are longer than memory |
//! | `open.rs`, `handle.rs`, `snapshot.rs` | opening, and the interface to all of it |
//! | `block_cache.rs` | the memory that blocks are kept in |
//! | `tickless.rs` | the clock of a reader that stays at one commit |

mod batch;
mod block_cache;
mod handle;
mod layout;
mod leader;
mod log;
mod open;
mod reading;
mod snapshot;
mod source;
mod stream;
#[cfg(test)]
mod tests;
mod tickless;
mod view;
mod writer;

pub(crate) use batch::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, Content, beyond};
pub use batch::{Batch, Expect, Expiry, Outcome};
pub use handle::Store;
pub use layout::key_hash;
pub(crate) use layout::{Entry, Stored};
pub use snapshot::{Commit, CommitChange, EntryInfo, NewestFirst, Row, Rows, Snapshot, ValueReader};
pub use stream::{Staged, Stream};
pub use view::KeyBounds;
use view::rows_of_keys;
