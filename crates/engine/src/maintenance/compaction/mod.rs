//! Compaction rewrites the needed entries of old segments in key order, and removes those segments.
//!
//! [`compaction`] runs one compaction from start to end. [`picker`] decides when one is due and picks its
//! inputs. [`scan`] and [`source`] find the entries to keep, [`copy`] copies each, [`output`] writes them, and
//! [`swap`] replaces the inputs. [`locality`] finds segments that make ranges slow, and [`sort`] compacts them to
//! restore key order.

mod copy;
mod locality;
mod output;
mod picker;
mod rewrite;
mod scan;
mod sort;
mod sorted_run;
mod source;
mod swap;

pub(crate) use picker::{CompactionState, GarbageLimit};
pub use rewrite::CompactReport;
