//! The Lease service.
//!
//! | file | contents |
//! | --- | --- |
//! | `service` | the calls, and the rights of their clients |
//! | `records` | the stored leases and their keys |
//! | `removal` | deletes leases, and the records of keys that have left them |
//! | `lessor` | chooses the node that keeps the deadlines, and sends renewals to it |
//! | `deadlines` | renews and expires leases on that node |

mod deadlines;
mod lessor;
mod records;
mod removal;
mod service;

pub(crate) use lessor::{Lessor, Query, Remaining, run};
pub use records::{NAMESPACE, leased_keys};
pub(crate) use records::{attachment_key, id};
pub(crate) use service::attach;
