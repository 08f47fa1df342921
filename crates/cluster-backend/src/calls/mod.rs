//! Executes the calls of clients.
//!
//! | file | contents |
//! | --- | --- |
//! | `dispatch` | sets the deadline of a call, and passes the call to the code for its kind |
//! | `read` | waits until the replica satisfies the consistency of a read |
//! | `write` | proposes a write, or forwards it to the leader |
//! | `turns` | lets a transaction that has lost a conflict commit next |
//! | `bucket` | executes the calls of a node that serves a bucket |

mod bucket;
mod dispatch;
mod read;
mod turns;
mod write;

pub(crate) use dispatch::{reply_to, unknown_kind};
pub(crate) use write::{Change, propose};
