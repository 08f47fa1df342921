//! The end of a full segment. The writer goes on in the next one at once, and the catalog follows later.
//!
//! [`sealer`] syncs the full segments of the [`backlog`], and records them in the catalog. [`throttle`] slows down a writer
//! that is faster than the disk, or [than compaction](compaction_delay).
//! [`unlisted`] lets readers and recovery find the segments that the catalog lacks.
//! [`next_file`] allocates the next segment in advance.

mod backlog;
pub(crate) mod compaction_delay;
mod next_file;
pub(crate) mod sealer;
mod throttle;
pub(crate) mod unlisted;
