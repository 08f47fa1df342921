//! The keyspace of a node, for its own program and for the guests of a protocol.
//!
//! | file | contents |
//! | --- | --- |
//! | `host` | the node and the rights of one user: permissions, the read barrier, calls |
//! | `replica` | the [`Keyspace`](pentad_keyspace::Keyspace) |
//! | `view` | a snapshot of the replica |
//! | `watch` | the changes of the replica |

mod host;
mod replica;
mod view;
mod watch;

pub(crate) use host::Host;
pub(crate) use replica::Replica;
