//! The gRPC services of a node: those of `pentad.v1`, health and reflection.
//!
//! | file | contents |
//! | --- | --- |
//! | `serve` | starts the server with its services and limits |
//! | `authentication` | checks the token of a request |
//! | `certificates` | reloads certificates, and warns before they expire |
//! | `keys` | the service `Keys` |
//! | `exchange`, `call_budget` | its stream of calls, and the limit on their bytes |
//! | `with_views` | its calls on held views |
//! | `long_changes` | splits long changes of a watch into messages |
//! | `cluster`, `backup` | the service `Cluster`, and its stream for backups |
//! | `maintenance` | the service `Maintenance` |
//! | `peer` | the service `Peer` |

mod authentication;
mod backup;
mod call_budget;
mod certificates;
mod cluster;
mod exchange;
mod keys;
mod long_changes;
mod maintenance;
mod peer;
mod serve;
#[cfg(test)]
pub(crate) mod simulated;
#[cfg(test)]
mod tests;
mod with_views;

pub(crate) use authentication::{Guard, NO_TOKEN};
pub(crate) use serve::serve;
