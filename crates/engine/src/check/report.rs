//! The report of a verification.

use std::path::PathBuf;

use bytes::Bytes;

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
