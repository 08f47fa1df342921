//! `copy`: copies a store from any place to any other.
//!
//! `sides.rs` says how to open the two stores, and `run.rs` checks the target before and after the copy.
//! `entries.rs` passes the entries of one keyspace to the loader, and `key_types.rs` the key types of its
//! tables, and `migrations.rs` their records. `import URL` and `export URL` use them too.

mod collisions;
mod entries;
mod key_types;
mod migrations;
mod run;
mod sides;

pub(crate) use entries::content;
use entries::copy_entries;
pub(crate) use key_types::{
    Definition, copy_key_types, forget_empty_tables, record_definitions, record_table, selected_tables,
    tables_of,
};
pub(crate) use run::{
    Copied, copy_keyspaces, copy_store, leased_keys_of, names_of, run, warn_of_leased_keys,
};
