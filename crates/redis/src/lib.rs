//! The Redis protocol on a Pentad node: Redis clients read and write the same keys as all others.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to serve
//! Redis clients from a node inside your program.
//!
//! ```no_run
//! use pentad_cluster_backend::Node;
//! use pentad_redis::Redis;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").start()?;
//! let address = node.serve_protocol("127.0.0.1:6379", Redis::default()).await?;
//! println!("redis-cli -p {}", address.port());
//! # Ok(())
//! # }
//! ```
//!
//! A write is on the disks of a majority of the nodes when it is answered. `docs/guide/redis.md` lists the commands, and where they differ.
//! `EVAL` needs the Cargo feature `scripts`.

#![forbid(unsafe_code)]

mod arguments;
mod backlog;
mod batcher;
mod commands;
mod cursors;
mod databases;
#[cfg(doctest)]
mod guide;
mod invocation;
mod link;
mod pattern;
mod peers;
mod permission;
mod pubsub;
mod random;
mod refusal;
mod reply;
mod request;
mod scripts;
mod server;
mod session;

pub use server::Redis;
