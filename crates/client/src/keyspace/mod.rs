//! The keyspace of a cluster as a [`Keyspace`](pentad_keyspace::Keyspace).
//!
//! | file | contents |
//! | --- | --- |
//! | `remote` | the keyspace of a client |
//! | `held` | a view that a node holds |
//! | `paged_read` | one read on a view, page by page |
//! | `retained` | a view that no node holds, for nodes without held views |
//! | `watch` | watches and the batch log |

mod held;
mod paged_read;
mod remote;
mod retained;
mod watch;

pub(crate) use remote::Remote;
