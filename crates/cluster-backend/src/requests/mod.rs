//! Takes the reads and writes of clients through Raft.
//!
//! | file | contents |
//! | --- | --- |
//! | `read` | waits until the replica satisfies the consistency of a read |
//! | `read_index` | asks the leader for a read index, once for many readers |
//! | `write` | proposes a write, or forwards it to the leader |
//! | `turns` | lets a transaction that has lost a conflict commit next |

mod read;
mod read_index;
mod turns;
mod write;

pub(crate) use read::Reads;
pub(crate) use write::{Writes, propose};
