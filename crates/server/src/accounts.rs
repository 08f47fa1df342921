//! The connections of all ports, and the one memory budget that they share.
//!
//! Each connection has an `Account`, which describes it for operators and can close it. Before a port reads a
//! request or keeps a reply, it takes a `Reservation` of that size from the account. The reservation counts
//! against the budget until it is dropped. If the budget is full, a call waits and is then refused, and the
//! server disconnects clients that hold memory without making progress.
//!
//! The sections after the table of files give the exact rules.
//!
//! | file | contents |
//! | --- | --- |
//! | `account` | one connection: its client, its figures, and its end |
//! | `registry` | lists the connections, and closes those that stall with much memory |
//! | `running` | counts the calls that a shutdown waits for |
//! | `budget` | the budget, and reservations of it |
//! | `requests`, `replies` | count the messages of gRPC, on every port |
//! | `calls` | counts the messages of `Exchange`, the stream of Pentad's client, and refuses single calls |
//! | `reader`, `cost` | read a message, and estimate its memory once it is decoded |
//! | `long_work` | keeps large calls off the workers of the runtime |
//!
//! # The budget
//!
//! All clients share one budget, `--call-bytes-max`, of 256 MiB by default. It counts a request from its
//! announced length until its answer, and a reply until the client has read it. For Redis it also counts
//! `MULTI` blocks, watched keys, subscriptions and undelivered messages.
//!
//! A request counts its bytes, and the memory that its parts need until the answer:
//!
//! | part | further bytes |
//! | --- | --- |
//! | an operation or a condition in Pentad's protocol | 512 |
//! | a call, a key of a read, or a range of a turn | 256 |
//! | an argument of a Redis request that arrives in several reads | 384 |
//!
//! The size of a call and the memory of its connection decide what happens when the budget is full:
//!
//! | call | when memory is short |
//! | --- | --- |
//! | up to 4 KiB, or on a connection that holds up to 64 KiB | never waits |
//! | on a connection that holds up to 4 MiB | skips the queue, and may use the last quarter of the budget |
//! | any other | waits in order for up to 10 s, or 4 s for Pentad's own client, and is then refused |
//! | an `MGET`, `KEYS`, `MULTI` block, etcd transaction or read of d-engine that exceeds the whole budget | always refused |
//!
//! A refused call has had no effect. A Redis connection ends after a refused request, because the server has
//! not read it. Pentad's own client keeps its stream, and repeats the refused calls while it has time. Only a
//! refused message with hundreds of reads of snapshots can end the stream. If 6 MiB of requests already wait
//! on a gRPC connection, the server refuses further large ones at once.
//!
//! A client *stalls* if the server has waited 2 s for it to send or read 2 MiB, or an eighth of its pending
//! bytes. While other calls lack memory, the server disconnects stalled clients, largest first, until the
//! remaining stalled clients hold at most an eighth of the budget. The unanswered writes of a disconnected
//! client may have been applied. With a full budget, a Redis subscriber may lag by only 1 MiB.
//!
//! The budget does not count the following memory, which the process needs in addition:
//!
//! | memory | size |
//! | --- | --- |
//! | the buffers of a Redis connection | up to 96 KiB when idle, and about 600 KiB while its replies are unread |
//! | data that HTTP/2 has received for waiting calls | up to 8 MiB for a connection, and 32 MiB for one of etcd |
//! | calls of up to 4 KiB, once the budget is full | bounded by the limits on streams and calls (`docs/reference/limits.md`) |
//! | a reply that is being built, and the next three messages of a stream | their keys; their values only with compression, in a bucket, or as JSON |
//! | a watch or a long range of etcd, or a watch of d-engine, once the budget is full | one message for a connection |
//! | an idle watch of d-engine | its longest message so far |
//! | a running commit | copies of its keys and values (`docs/reference/limits.md`) |
//! | the decoded operations of etcd, d-engine, a `MULTI` block or a write beyond 63 MiB | about 500 bytes each |
//! | the parts of unfinished writes beyond 63 MiB, without a cluster | up to 1,280 MiB in all |
//! | writes that other nodes forward or replicate | as much as they count in the budgets of those nodes |
//! | Lua | 64 MiB for a running script; two run for each token and database |
//!
//! # Overload
//!
//! A call stays with a busy leader until its deadline. After 3 s, Pentad's client moves the call to another
//! node only if the busy node no longer reports its status, or another node leads. For a write beyond 63 MiB
//! and for a stream, the deadline applies to each piece.
//!
//! Calls that the server cannot take yet wait in two queues. Both queues refuse a call as overloaded, which
//! means that the call has had no effect. The client then tries again while it has time, but it repeats a
//! write only in the first three quarters of the deadline.
//!
//! | queue | lets pass | refuses a call after |
//! | --- | --- | --- |
//! | in the client | 4,096 calls to one node | three quarters of its time |
//! | in the server, before the log | 4,096 writes, and 256 of one client | half of its remaining time |
//!
//! A large write counts as several writes: once more for every 16 operations and every 64 KiB, up to 64
//! times.
//!
//! - The clients of Redis, etcd and d-engine count as one client in the queue before the log.
//! - A turn begins only after the earlier writes to its keys, even if they are still in that queue.
//! - The calls of one client share a stream. If one call waits for memory, the later calls wait behind it.
//! - Three steps occupy a thread that answers calls: the first checksum of a long value, skipping the dead or
//!   newer versions between two rows, and reading one commit of the batch log.

mod account;
mod budget;
mod calls;
mod cost;
mod long_work;
mod reader;
mod registry;
mod replies;
mod requests;
mod running;
#[cfg(test)]
mod tests;

pub use account::{Account, Activity};
pub(crate) use budget::Priority;
pub use budget::Reservation;
pub(crate) use calls::{Arrival, Arrivals};
pub use long_work::off_workers;
pub use registry::Accounts;
pub(crate) use registry::Registration;
pub(crate) use replies::Extension;
pub(crate) use requests::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
