//! Compaction copies the needed entries of old segments in key order, and removes those segments.
//!
//! Begin with [`rewrite`], which runs these steps:
//!
//! 1. [`picker`] decides whether a compaction is due, and picks its input segments. [`streams`] finds dead streams
//!    for it.
//! 2. [`source`] reads the inputs. A [`full`] compaction then walks the index for the entries to keep, one
//!    [`key_range`] at a time. A partial compaction finds them with a [`scan`] of its inputs.
//! 3. [`copy`] verifies and copies each entry, and [`output`] writes the copies into new segments.
//! 4. [`swap`] replaces the inputs by the output, in the catalog and in the index.
//!
//! If the disk has no space for a copy of all inputs, [`stepwise`] repeats these steps for a few segments at a time.
//! A requested compaction begins with a [`backup_wait`]. If background compaction cannot keep up, it
//! [slows the writer down](crate::log::sealing::compaction_delay).
//!
//! A sort is a compaction that restores key order instead of freeing space. [`locality`] finds the segments
//! that make range scans slow. [`sort`] rewrites them with an external merge sort, which reads each
//! [`sorted_run`]. [`loaded_rows`] first takes the end of a bulk load out of the batch log. After an interruption,
//! the sort goes on in [`sort_parts`].
//!
//! With compression, [`dictionaries`] chooses a dictionary for each new segment from a [`sample`] of the values.
//! [`savings`] finds the cold segments that still need one, and a sort takes them too.
//!
//! The files of this folder share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | inputs | The segments that one compaction replaces. |
//! | cold | A segment that a compaction may take, because none of its commits is in the batch log. |
//! | provenance | The commit that wrote an entry, and its key revision. |
//! | run | In a sort: one input, rewritten in key order as a temporary output. |
//!
//! In memory, a compaction needs 32 bytes per kept entry, 16 per moved entry, and about 6 per entry of an
//! input from the log.

mod backup_wait;
mod copy;
mod dictionaries;
mod full;
mod key_range;
mod loaded_rows;
mod locality;
mod output;
mod picker;
mod rewrite;
mod sample;
mod savings;
mod scan;
mod short_streams;
mod sort;
mod sort_parts;
mod sorted_run;
mod source;
mod stepwise;
mod streams;
mod swap;
mod verify;

pub(crate) use picker::{CompactionState, GarbageLimit};
pub(crate) use streams::StreamEntries;
