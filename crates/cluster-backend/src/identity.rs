//! The identity of a node, and its membership status.
//!
//! | file | contents |
//! | --- | --- |
//! | `file` | the ids and the address of the node, on disk and in memory |
//! | `membership_status` | whether the node was removed, or has the address of a member of another cluster |

mod file;
mod membership_status;

pub(crate) use file::{Identity, LocalNode, Stage};
pub(crate) use membership_status::{Claim, removed};
