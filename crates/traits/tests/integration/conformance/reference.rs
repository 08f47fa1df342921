//! The reference store: all five traits over one map in memory, as short as possible.
//!
//! It exists to test the suites. Without a defect it keeps every rule; with one it breaks the rules that the
//! table in `defect.rs` lists.

mod client_api;
mod data_store_reader;
mod data_store_writer;
mod factory;
mod handle;
mod kv_backend;
mod state;
mod store;
mod store_engine;

pub(crate) use factory::ReferenceFactory;
