//! The five traits of Pentad and the types in their signatures.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate to
//! implement a trait, or to write a library that depends on no backend.
//!
//! A program that is written against a trait runs unchanged on a local store, on a node of a cluster, and
//! over the network:
//!
//! ```
//! use pentad_traits::{KvBackend, KvError};
//!
//! async fn count_visit(store: &dyn KvBackend, page: &str) -> Result<i64, KvError> {
//!     store.set("last", page.as_bytes()).await?;
//!     store.increment(page, 1).await
//! }
//! ```
//!
//! The last four columns name the implementations: a directory, an embedded node of a cluster, a client of a
//! server, and a bucket.
//!
//! | trait | shape | comes from | `LocalBackend` | `Node` | `Client` | `ObjectBackend` |
//! | --- | --- | --- | --- | --- | --- | --- |
//! | [`AsyncDataStoreReader`] | async | simd-r-drive, an append-only memory-mapped store | yes | yes | yes | yes |
//! | [`AsyncDataStoreWriter`] | async, generic over readers | simd-r-drive | yes | yes | yes | yes |
//! | [`StoreEngine`] | sync, dyn-compatible | exoware, an ordered store with a batch log | yes | yes | yes | yes |
//! | [`KvBackend`] | async, dyn-compatible | zlayer-agent, its key-value backend | yes | yes | yes | yes |
//! | [`ClientApi`] | async, generic over keys | d-engine, the clients of a Raft store | yes | yes | yes | yes |
//!
//! # Rules that all five traits share
//!
//! The traits come from four unrelated systems. Pentad puts one keyspace behind all of them:
//!
//! - **Keys** are byte strings of at most 65,535 bytes, ordered as unsigned bytes; a prefix sorts first. A
//!   key written through one trait can be read through every other. [`KvBackend`] has text keys, so it sees
//!   only the keys that are valid UTF-8.
//! - **Sequences.** Every commit (a put, a delete or a batch) takes the next number: 1, 2, 3, without holes.
//!   An empty store is at 0. A call that changes nothing takes no sequence; only [`StoreEngine::put_batch`]
//!   and [`StoreEngine::delete_batch`] always take one.
//! - **The batch log** keeps the key-value pairs of each commit under its sequence, until retention or
//!   [`StoreEngine::prune_batch_log`] drops them. A commit that only deletes is logged without pairs. A
//!   rename is logged as the pair of the new key and the value.
//! - **Atomicity.** A commit becomes visible through all traits at the same instant, or not at all.
//! - **Own writes.** When a write has returned, its handle and the clones of that handle read it through all
//!   five traits. Three kinds of read may lag behind the writes of other handles: eventual reads,
//!   [`StoreEngine`] on an embedded node, and reads through a reader of a bucket.
//! - **Durability.** By default, a write that has returned survives a power cut. An implementation may offer
//!   a weaker level of durability, at which a write survives only the end of the process.
//! - **Deadlines.** An expired key is absent from the same instant on in every trait. Any plain write clears
//!   the deadline of its key. A rename, a copy and a transfer give the new entry the deadline of the old one.
//! - **Limits.** A key has at most 65,535 bytes, a value outside a stream 1 GiB, a batch 1,048,576 operations
//!   and 1 GiB of keys and values. A call beyond a limit writes nothing, and its error gives the limit and
//!   the actual size. Options of an implementation may lower the limits.
//! - **Cancellation.** If the future of a write is dropped after its first poll, the write happens completely
//!   or not at all. Before the first poll nothing has happened. The exception is a stream: the method reads
//!   it into a staging area when it is called, and dropping the future discards the staged bytes.
//! - **Threads.** Asynchronous methods neither sync a file nor wait for a sync on the thread that polls them.
//!
//! # The key hash
//!
//! Methods whose name ends in `key_hash` or `key_hashes` address entries by a 64-bit hash of the key: XXH3
//! with 64 bits of output, seed 0 and no secret. Hashes are stored, so the function will never change. The
//! implementing crates export it as `key_hash(&[u8]) -> u64`; this crate has no hash function. To test an
//! implementation: `key_hash(b"")` is `0x2d06800538d394c2`, `key_hash(b"a")` is `0xe6c632b61e964e1f`,
//! `key_hash(b"abc")` is `0x78af5f94892f3950`.
//!
//! # Writing an implementation
//!
//! Put [`macro@async_trait`] on the `impl` blocks of the four asynchronous traits. Write the two stream
//! methods of [`AsyncDataStoreWriter`] by hand, as [`AsyncDataStoreWriter::write_stream`] shows. Give the
//! implementing type no inherent method with the name of a trait method: calls would reach the inherent
//! method instead.
//!
//! Then run the conformance suites. With the feature `conformance`, the module `conformance` has one suite
//! for each trait, and one for all five together. A suite takes a factory of stores and checks the rules one
//! by one, for local, replicated and remote implementations.

#![forbid(unsafe_code)]

mod client_api;
#[cfg(feature = "conformance")]
pub mod conformance;
mod data_store_reader;
mod data_store_writer;
mod kv_backend;
mod store_engine;

/// The macro for implementations of the asynchronous traits, in the version that this crate uses.
pub use async_trait::async_trait;
/// The type of keys and values in [`StoreEngine`] and [`ClientApi`].
pub use bytes::Bytes;
pub use client_api::{
    BatchOp, ClientApi, ClientApiError, ClientApiResult, ErrorCode, LeaderHint, NodeMeta, NodeRole,
    NodeStatus, ReadConsistencyPolicy, ScanResult, UnknownNumber,
};
pub use data_store_reader::{AsyncDataStoreReader, EntryMetadata};
pub use data_store_writer::AsyncDataStoreWriter;
pub use kv_backend::{KvBackend, KvError};
pub use store_engine::{StoreEngine, scan_bounds};
