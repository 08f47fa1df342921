//! Files in an object store: they grow at their end, have several names, and change all at once.
//!
//! | object | contents |
//! | --- | --- |
//! | `chunks/GENERATION-HASH` | up to 8 MiB of one file |
//! | `index/GENERATION` | the names and chunks of all files; the highest generation is valid |
//!
//! No object is ever replaced, and nobody holds a lock. `index.rs` has the format, `objects.rs` the
//! order of requests and the cleanup, `cache.rs` the recent chunks, and `files.rs` the interface. `folder.rs` presents files as
//! objects.

mod cache;
mod files;
mod folder;
mod index;
mod objects;

pub use files::{Archive, ArchiveFile};
