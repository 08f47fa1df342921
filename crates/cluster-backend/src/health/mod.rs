//! Reports the health of a node and of its cluster. Nothing here changes any state.
//!
//! | file | contents |
//! | --- | --- |
//! | `status` | the status of this node, and the list of members |
//! | `members` | the version, the lag and the problem of each member |
//! | `writability` | decides whether the cluster accepts writes |
//! | `bucket` | the status and the members of a node that serves a bucket |

mod bucket;
mod members;
mod status;
mod writability;

pub(crate) use members::LAG_MAX;
pub(crate) use writability::stall;
