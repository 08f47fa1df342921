//! The log: segment files, the catalog, writing and reading of frames, and recovery.
//!
//! Lock order: first the commit leadership (`commit::queue`), then the reserve, then the catalog. Readers
//! take none of these locks.

pub(crate) mod announce;
pub(crate) mod catalog_file;
pub(crate) mod checkpoint;
pub(crate) mod commit_search;
pub(crate) mod create;
pub(crate) mod directory;
pub(crate) mod frame_of;
pub(crate) mod frame_writer;
pub(crate) mod payload;
pub(crate) mod recovery;
pub(crate) mod reserve;
pub(crate) mod scan;
pub(crate) mod segment;
pub(crate) mod segment_table;
pub(crate) mod step_writer;
pub(crate) mod writer;
