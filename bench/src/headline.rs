//! The headline: the rows that users decide by.
//!
//! Invariant: a ratio divides two figures of the same pass. A row shows the median and the range of its ratios.
//!
//! | file | |
//! | --- | --- |
//! | `session` | the passes, the groups of rows, and their processes |
//! | `page`, `chart`, `publish` | the tables, the chart, and their places in the documentation |
//! | `pairs`, `calls` | two calls that alternate in one task, and their arguments |
//! | `methods`, `origins`, `snapshots`, `features` | the groups that use such pairs |
//! | `engines`, `application`, `limits` | the groups that start a process for each store |

mod application;
mod calls;
mod chart;
mod engines;
mod features;
mod limits;
mod methods;
mod origins;
mod page;
mod pairs;
mod publish;
mod session;
mod snapshots;

pub(crate) use pairs::perform as run_pairs;
#[cfg(feature = "cluster")]
pub(crate) use session::Pass;
pub(crate) use session::{Group, perform};
