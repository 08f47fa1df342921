//! Expresses the methods of a [`Keyspace`](pentad_keyspace::Keyspace) as messages. A client sends them to a server, and
//! a node to its leader.
//!
//! | file | contents |
//! | --- | --- |
//! | `calls` | the methods that take one call |
//! | `write`, `upload` | batches, and values of any length |
//! | `turn` | the turns of transactions |
//! | `lock_waiters` | the writes that wait for an exclusive transaction |

pub mod calls;
pub mod lock_waiters;
pub mod turn;
mod upload;
pub mod write;
