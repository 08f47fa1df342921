//! zlayer's `KvStore` as the module `kv`, and exoware's `RocksStore` as the module `rocks`.
//!
//! Invariant: both are the published source files, unchanged. Their crates bring a thousand dependencies that
//! the two stores do not use, and another version of RocksDB. So this crate compiles only the two files.

// Pentad's `StoreEngine` has the methods of exoware's, so `RocksStore` implements it.
#[cfg(feature = "rocksdb")]
extern crate pentad_traits as exoware_server;

mod published;

pub use published::*;
