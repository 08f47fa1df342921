//! Reports the health of a node and of its cluster. Nothing here changes any state.
//!
//! | file | contents |
//! | --- | --- |
//! | `status` | the status of this node, and the list of members |
//! | `members` | the version, the lag and the problem of each member |
//! | `writability` | decides whether the cluster accepts writes |
//! | `differences` | the replicas that differ |
//! | `metrics` | the metrics of Raft and of the disk |

mod differences;
mod members;
mod metrics;
mod status;
mod writability;

#[cfg(test)]
pub(crate) use members::problem;
pub(crate) use members::{LAG_MAX, OUTRUN};
pub(crate) use status::Health;
pub(crate) use writability::stall;
