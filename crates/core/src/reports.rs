//! The reports of a store's maintenance. The engine fills them, and a server passes them on to its operators.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::error::escape_key;
use crate::numbers::Sequence;

/// The findings of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// Segments read.
    pub segments: u64,
    /// Complete frames.
    pub frames: u64,
    /// Entries in them, dead ones included.
    pub entries: u64,
    /// Bytes read.
    pub bytes: u64,
    /// An unfinished write at the end of a store that was not closed. This is normal after a crash: the write
    /// was never acknowledged, and the next open for writing drops it.
    pub torn_tail: Option<TornTail>,
    /// Acknowledged bytes that are missing or fail their checksum, and indexes that disagree with the log; empty
    /// if the store is sound.
    pub damage: Vec<Damage>,
}

/// The unfinished write at the end of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The active segment.
    pub file: PathBuf,
    /// The offset at which the unfinished write begins.
    pub offset: u64,
    /// The length of the unfinished write in bytes.
    pub bytes: u64,
}

/// A place where acknowledged bytes are missing or fail their checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The damaged file.
    pub file: PathBuf,
    /// The offset in the file.
    pub offset: u64,
    /// The commit that is affected, if known.
    pub sequence: Option<Sequence>,
    /// The key whose value is affected, if the key itself is readable.
    pub key: Option<Bytes>,
    /// A description of the damage.
    pub what: String,
}

#[doc(hidden)]
impl Damage {
    /// Damage at `offset` of `file`, with the description `what`. Its commit and its key are unknown.
    pub fn at(file: &Path, offset: u64, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), offset, sequence: None, key: None, what: what.into() }
    }

    /// A value that fails its checksum. `key` is `None` if its entry has no readable key of the user.
    pub fn of_value(file: &Path, offset: u64, key: Option<Bytes>) -> Self {
        let name = match key.as_deref() {
            Some(key) => escape_key(key),
            None => "a hash-only or system entry".to_owned(),
        };
        Self { key, ..Self::at(file, offset, format!("the value of {name} fails its checksum")) }
    }
}

/// The result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactReport {
    /// Input segments, without streams.
    pub segments_before: u64,
    /// Output segments.
    pub segments_after: u64,
    /// Bytes of the removed segments, including streams that are no longer referenced.
    pub bytes_before: u64,
    /// Bytes of the output segments.
    pub bytes_after: u64,
    /// Entries that were moved.
    pub entries: u64,
    /// Segments that were skipped because a value in them fails its checksum.
    pub damaged_segments: u64,
    /// Intact log segments that were skipped. If `damaged_segments` is above 0, they follow a damaged one,
    /// and the log must have no hole. Otherwise they stay for a continuous backup. They may hold deleted
    /// entries.
    pub held_back_segments: u64,
}

impl CompactReport {
    /// Adds the work of one part. The two counts of skipped segments stay as they are.
    #[doc(hidden)]
    pub fn add(&mut self, part: &Self) {
        self.segments_before += part.segments_before;
        self.segments_after += part.segments_after;
        self.bytes_before += part.bytes_before;
        self.bytes_after += part.bytes_after;
        self.entries += part.entries;
    }
}

/// The space on the disk of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free bytes on the disk, including the store's reserve; `None` if they are not reported.
    pub free_bytes: Option<u64>,
    /// The part of the free bytes that the store keeps for deletes and compaction. Puts must leave it free.
    pub kept_bytes: u64,
    /// Whether the store refuses puts for lack of space. Short puts may still fit into allocated blocks.
    pub is_full: bool,
}

impl DiskSpace {
    #[doc(hidden)]
    pub fn new(free_bytes: Option<u64>, kept_bytes: u64, is_full: bool) -> Self {
        Self { free_bytes, kept_bytes, is_full }
    }
}

/// A store with a size bound, at its last measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeReport {
    /// The bytes of the live entries.
    pub bytes: u64,
    /// The size bound.
    pub bytes_max: u64,
    /// Whether the store evicts entries at the bound, instead of refusing puts.
    pub evicts: bool,
    /// The number of entries that this process has evicted.
    pub evicted_entries: u64,
    /// Whether the store still lacks the room for the last write that it refused.
    pub is_refusing: bool,
    /// The cause and the remedy, if ordinary puts fail. The text contains no numbers.
    pub why_full: Option<&'static str>,
}
