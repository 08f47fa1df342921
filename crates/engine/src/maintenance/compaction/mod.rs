//! Compaction rewrites the needed entries of old segments in key order, and removes those segments.
//!
//! [`compaction`] runs one compaction from start to end. [`choice`] decides when one is due and picks its
//! inputs. [`scan`] and [`source`] find the entries to keep, [`copy`] copies each, [`output`] writes them, and
//! [`swap`] replaces the inputs. [`scatter`] finds segments that make ranges slow, and [`sort`] compacts them to
//! restore key order.

mod choice;
mod copy;
mod output;
pub(crate) mod rewrite;
mod scan;
mod scatter;
mod sort;
mod sorted_run;
mod source;
mod swap;

pub(crate) use choice::{Left, Limit};
pub use rewrite::CompactReport;
