//! The log: the files of a store, and the code that writes, reads and recovers them.
//!
//! The log is the data; there is no separate write-ahead log. A commit is written once, as one frame, and
//! stays there until compaction moves its entries. To *seal* a segment is to sync it and to record its end in
//! the catalog. The *reserve* is a file of spare blocks for a full disk. A reader in another process may
//! *pin* a segment, which keeps its file.
//!
//! | task | modules |
//! | --- | --- |
//! | find, lock and create a store | [`directory`], [`create`], [`closed_store`] |
//! | record the segments and the features in use | [`catalog_file`], [`feature_flags`] |
//! | append | [`writer`], [`active_segment`], [`frame_entry`], [`frame_writer`], [`aligned_writer`] |
//! | begin the next segment without a sync | [`sealing`] |
//! | let other processes read | [`head`], [`publisher`] |
//! | replace a paused leader | [`leadership`] |
//! | work on a full disk | [`reserve`] |
//! | keep the segments of an open store | [`segment`], [`segment_table`] |
//! | read frames, commits and values | [`frame_reader`], [`frame_lookup`], [`commit_search`], [`payload`] |
//! | open after a close or a crash | [`recovery`], [`checkpoint`] |
//!
//! Lock order: first the leadership of group commit (`write::queue`), then the sealer, the reserve and the
//! catalog. Readers take none of these locks.

pub(crate) mod active_segment;
pub(crate) mod aligned_writer;
pub(crate) mod catalog_file;
pub(crate) mod checkpoint;
pub(crate) mod closed_store;
pub(crate) mod commit_search;
pub(crate) mod create;
pub(crate) mod directory;
pub(crate) mod feature_flags;
pub(crate) mod frame_entry;
pub(crate) mod frame_lookup;
pub(crate) mod frame_reader;
pub(crate) mod frame_writer;
pub(crate) mod head;
pub(crate) mod leadership;
pub(crate) mod payload;
pub(crate) mod publisher;
pub(crate) mod recovery;
pub(crate) mod reserve;
pub(crate) mod sealing;
pub(crate) mod segment;
pub(crate) mod segment_table;
pub(crate) mod writer;
