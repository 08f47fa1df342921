//! A node that serves a bucket. It has no directory and no Raft group, and shares everything above them with
//! other nodes: connections, tokens, views, protocols and metrics.
//!
//! | file | contents |
//! | --- | --- |
//! | `server` | the open store, the writer's lease, the other servers and the tokens |
//! | `reads`, `streams` | the reads and the streams of the wire protocol |
//! | `writes`, `uploads` | its writes and long values |
//!
//! `calls/bucket.rs` sends writes to the writer, and `membership/takeover.rs` chooses the writer.

pub(crate) mod reads;
mod server;
pub(crate) mod streams;
mod uploads;
mod writes;

pub(crate) use server::{BucketServer, LEASE, Lease, blocking, node_id};
