//! The gRPC services of a server: those of `pentad.v1`, health and reflection.
//!
//! | file | contents |
//! | --- | --- |
//! | `serve` | starts the server with its services |
//! | `http2_limits` | the limits of HTTP/2, also for the ports of etcd and d-engine |
//! | `authentication` | checks the token of a request |
//! | `certificates` | reloads certificates, and warns before they expire |
//! | `keys` | the service `Keys` |
//! | `exchange` | its stream of calls |
//! | `long_changes` | splits long changes of a watch into messages |
//! | `cluster`, `backup` | the service `Cluster`, and its stream for backups |
//! | `maintenance` | the service `Maintenance` |

mod authentication;
mod backup;
mod certificates;
mod cluster;
mod exchange;
mod http2_limits;
mod keys;
mod long_changes;
mod maintenance;
mod serve;
#[cfg(test)]
mod tests;

pub use cluster::{answer_cluster, unary};
pub use http2_limits::Http2Limits;
pub(crate) use serve::serve;
