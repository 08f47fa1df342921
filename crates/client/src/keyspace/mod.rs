//! The keyspace of a cluster as a [`Keyspace`](pentad_keyspace::Keyspace).
//!
//! | file | contents |
//! | --- | --- |
//! | `remote` | the keyspace of a client |
//! | `retained` | a view that no node holds, for nodes without held views |
//! | `watch` | watches and the batch log |
//! | `calls`, `write` | the parts that a node shares with a client |

pub mod calls;
mod remote;
mod retained;
mod watch;
pub mod write;

pub(crate) use remote::Remote;
