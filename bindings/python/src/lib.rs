//! The extension module `pentad._pentad`: Python classes over `pentad-keyspace`.
//!
//! | files | contents |
//! | --- | --- |
//! | `open`, `bucket` | an address and its options become a handle |
//! | `origin`, `process` | another process opens the store again after a fork, or from a pickle |
//! | `handle`, `source` | an open keyspace, and the state of it that a reader shows |
//! | `store`, `reader`, `snapshot`, `batch`, … | one Python class each |
//! | `encoding`, `block_scope` | for `pentad.Cache`: the bytes of its keys and values, and the end of its blocks |
//!
//! Invariant: no thread waits for a disk, a lock or a network while it is attached to the interpreter.

mod arguments;
mod array;
mod backup;
mod batch;
mod block_scope;
mod bucket;
mod buffer;
mod chunk;
mod encoding;
mod encryption;
mod errors;
mod feed;
mod handle;
mod info;
mod module;
mod open;
mod origin;
mod process;
mod range;
mod reader;
mod rows;
mod snapshot;
mod source;
mod store;
mod stream;
mod transaction;
mod watch;
