//! The place of a verb: opening it, and moving values into and out of it.
//!
//! | file | contents |
//! | --- | --- |
//! | `session.rs`, `handle.rs` | opens and closes the store, and the `Place` that a verb gets |
//! | `node_directory.rs` | a `--store` that names the directory of a node |
//! | `nodes.rs`, `spill_buffer.rs` | the single nodes of a cluster, and the long values that they send to a watch |
//! | `bucket.rs` | stores on object storage |
//! | `payload.rs`, `loader.rs`, `evictions.rs` | values of any length, and loads of many entries |

pub(crate) mod bucket;
pub(crate) mod evictions;
mod handle;
pub(crate) mod loader;
pub(crate) mod node_directory;
pub(crate) mod nodes;
pub(crate) mod payload;
pub(crate) mod session;
mod spill_buffer;

pub(crate) use handle::{Place, TablesInRange, has_entries};
