//! The Lease service.
//!
//! The *lessor* is the one node that keeps the deadlines of leases in its memory, and that renews and expires
//! them.
//!
//! | file | contents |
//! | --- | --- |
//! | `service` | the calls, and the rights of their clients |
//! | `layout` | the stored leases and their keys |
//! | `removal` | deletes leases, and the entries of keys that have left them |
//! | `lessor` | chooses the node that keeps the deadlines, and sends renewals to it |
//! | `deadlines` | renews and expires leases on that node |

mod deadlines;
mod layout;
mod lessor;
mod removal;
mod service;

pub use layout::{NAMESPACE, leased_keys};
pub(crate) use layout::{attachment_key, id};
pub(crate) use lessor::{Lessor, Query, Remaining, run};
pub(crate) use service::attach;
