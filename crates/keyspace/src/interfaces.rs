//! The five traits over any keyspace.

mod client_api;
mod data_store_reader;
mod data_store_writer;
mod forward;
mod kv_backend;
mod store_engine;

use std::sync::Arc;

pub use self::data_store_writer::read_stream;
use crate::keyspace::Keyspace;

/// A keyspace behind all five traits. [`forward!`](crate::forward) gives them to a type of your own.
#[derive(Clone, Debug)]
pub struct Interfaces(pub Arc<dyn Keyspace>);

fn hash_text(hash: u64) -> String {
    format!("key hash {hash:#018x}")
}
