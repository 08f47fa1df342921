//! The report of the long workloads: tables with ratios, the targets, and JSON for programs.

mod collected;
mod figures;
mod page;
mod tables;
mod targets;

pub(crate) use collected::{Collected, median};
pub(crate) use figures::{advantage, digits, show};
#[cfg(feature = "cluster")]
pub(crate) use page::machine_lines;
pub(crate) use page::{earlier, write_report, write_results};
