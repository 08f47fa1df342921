//! The keyspace of a cluster as a [`Keyspace`](pentad_keyspace::Keyspace).
//!
//! | file | contents |
//! | --- | --- |
//! | `remote` | the keyspace of a client |
//! | `held` | a view that a node holds |
//! | `paged_read` | one read on a view, page by page |
//! | `retained` | a view that no node holds, for nodes without held views |
//! | `primitives` | the calls below `ClientApi` and `KvBackend`, for any caller |
//! | `watch` | watches and the batch log |
//! | `calls`, `turn`, `write`, `upload` | the parts that a node shares with a client |

pub mod calls;
mod held;
mod paged_read;
mod primitives;
mod remote;
mod retained;
pub mod turn;
mod upload;
mod watch;
pub mod write;

pub(crate) use remote::Remote;
