//! Checkpoint files. A checkpoint holds the indexes as of one frame, so an open reads only the log after it.
//!
//! [`writer`] and [`layer`] handle one file and its checksums, and [`reader`] joins a delta with its ancestors.
//! [`coverage`] decides whether a checkpoint matches the catalog. [`page_sums`] keeps the checksums with which reads verify the covered segments. The
//! indexes encode their own sections, and `maintenance` decides when to write a checkpoint.
//!
//! Invariant: a checkpoint holds nothing that the log lacks. Losing one costs a slower open and no data.

pub(crate) mod coverage;
pub(crate) mod layer;
pub(crate) mod page_sums;
pub(crate) mod reader;
pub(crate) mod writer;
