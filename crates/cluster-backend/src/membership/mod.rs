//! Decides which nodes are members of the cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | `join` | founds a cluster, joins one, or accepts an invitation |
//! | `claims` | detects an empty directory at the address of an existing member |
//! | `changes` | adds, promotes and removes members on the leader, and transfers leadership |
//! | `forward` | forwards these changes to the leader |
//! | `address_change` | records the new address of a member |

mod address_change;
mod changes;
mod claims;
mod forward;
mod join;

pub(crate) use changes::may_be_promoted;
pub(crate) use forward::FORWARDED;
pub(crate) use join::Membership;
