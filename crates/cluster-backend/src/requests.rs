//! Takes the reads and writes of clients through Raft.
//!
//! | file | contents |
//! | --- | --- |
//! | `read` | waits until the replica satisfies the consistency of a read |
//! | `read_index` | asks the leader for a read index, once for many readers |
//! | `write` | takes a write to the leader, and repeats it |
//! | `propose` | turns a write into entries of the log |
//! | `size_bound` | refuses a write or evicts before it, at the size bound |
//! | `turns` | lets a transaction that has lost a conflict commit next |

mod propose;
mod read;
mod read_index;
mod size_bound;
mod turns;
mod write;

pub(crate) use propose::propose;
pub(crate) use read::Reads;
#[cfg(test)]
pub(crate) use size_bound::SizeAdmission;
pub(crate) use write::Writes;
