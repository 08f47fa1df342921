//! The client protocol of d-engine 0.2.4 on a node of Pentad: its clients use the same keys as all others.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Add this crate to serve
//! d-engine's clients from a node inside your program.
//!
//! ```no_run
//! use pentad_cluster_backend::Node;
//! use pentad_d_engine::DEngine;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("data").start()?;
//! let address = node.serve_protocol("127.0.0.1:9081", DEngine::default()).await?;
//! println!("the endpoint is http://{address}");
//! # Ok(())
//! # }
//! ```
//!
//! `interop/d-engine` in the repository has the guide for moving over, the list of differences, and the tests
//! with the published client.

#![forbid(unsafe_code)]

mod errors;
mod keys;
mod membership;
mod server;
mod service;
mod watch;
mod wire;

pub use server::DEngine;
