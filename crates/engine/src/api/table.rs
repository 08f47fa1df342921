//! Typed tables: a thin layer that converts your own key and value types to bytes and back.
//!
//! [`definition`] has the bytes of a row, [`key`] the order of keys, [`codec`] the values, and [`open`] the
//! methods of a table in a store, a snapshot, a transaction and a batch.

mod codec;
mod definition;
mod json;
mod key;
mod key_text;
mod key_type;
mod open;
mod output;

pub use codec::Codec;
pub use definition::TableDefinition;
pub use key::TableKey;
pub use key_type::KeyType;
pub use open::{BatchTable, SnapshotTable, Table, TransactionTable};
