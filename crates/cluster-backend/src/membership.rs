//! Decides which nodes are members of the cluster.
//!
//! The *seeds* of a node are the addresses of its option `join`. Nodes learn each other's identity from a
//! *greeting*, a call that needs no cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | `join` | founds a cluster, joins one, or accepts an invitation |
//! | `seeds` | decides which empty node founds the cluster, and refuses a node whose `join` reaches another one |
//! | `claims` | detects an empty directory at the address of an existing member |
//! | `changes` | adds, promotes and removes members on the leader |
//! | `transfer` | chooses the next leader, and hands over to it |
//! | `forward` | forwards these changes to the leader |
//! | `address_change` | records the new address of a member |

mod address_change;
mod changes;
mod claims;
mod forward;
mod join;
mod seeds;
mod transfer;

pub(crate) use changes::may_be_promoted;
pub(crate) use forward::{FORWARDED, Forwarding};
pub(crate) use join::Membership;
pub(crate) use seeds::Seeds;
