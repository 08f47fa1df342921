//! A Pentad store in the rows of SlateDB: the layout, the write path and the read path.
//!
//! | file | contents |
//! | --- | --- |
//! | `layout.rs`, `log.rs` | the rows: entries, indexes, counters, the batch log |
//! | `source.rs`, `reading.rs`, `view.rs` | reads of one consistent state |
//! | `batch.rs`, `writer.rs`, `committer.rs` | from operations to rows, and from many commits to one write |
//! | `queue.rs` | the order of the writes, and the turns of transactions |
//! | `stream.rs` | values that are longer than memory |
//! | `open.rs`, `handle.rs`, `snapshot.rs` | opening, and the public interface |
//! | `block_cache.rs` | the in-memory block cache |
//! | `refresher.rs`, `replica.rs` | the states of a reader |

mod batch;
mod block_cache;
mod committer;
mod handle;
mod layout;
mod log;
mod open;
mod queue;
mod reading;
mod refresher;
mod replica;
mod snapshot;
mod source;
mod stream;
#[cfg(test)]
mod tests;
mod view;
mod writer;

pub use batch::{Batch, Expect, Expiry, Outcome};
pub use handle::Store;
pub use layout::key_hash;
pub(crate) use layout::{Entry, Owner, Space};
pub use snapshot::{Commit, CommitChange, EntryInfo, NewestFirst, Row, Rows, Snapshot, ValueReader};
pub use stream::{Staged, Stream};
pub use view::KeyBounds;
pub(crate) use view::View;
