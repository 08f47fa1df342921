//! The KV service.
//!
//! | file | contents |
//! | --- | --- |
//! | `service` | the calls |
//! | `validation` | refuses malformed transactions |
//! | `permission` | checks a request against the client's rights |
//! | `range` | reads, filters and sorts rows |
//! | `transaction` | comparisons and writes |

mod permission;
mod range;
mod service;
mod transaction;
mod validation;

pub(crate) use range::LongRange;
