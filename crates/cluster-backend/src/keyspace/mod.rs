//! The keyspace of a node, for its own program, for the clients of the gateway, and for the views of clients.
//!
//! | file | contents |
//! | --- | --- |
//! | `host` | the node and the rights of one user: permissions, the read barrier, calls |
//! | `replica` | the [`Keyspace`](pentad_keyspace::Keyspace) |
//! | `view` | a snapshot of the replica |
//! | `held`, `pages` | the views that the node holds for clients, and the reads on them |
//! | `watch` | the changes of the replica |
//! | `backup` | a backup for the node's own program |

mod backup;
mod held;
mod host;
mod pages;
mod replica;
#[cfg(test)]
mod tests;
mod view;
mod watch;

pub(crate) use held::{HeldViews, ViewLimits};
pub(crate) use host::Host;
pub(crate) use replica::Replica;
