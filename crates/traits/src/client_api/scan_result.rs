//! `ScanResult`: the entries with a prefix, and the commit at which they were read.

use bytes::Bytes;

/// The result of [`ClientApi::scan_prefix`](crate::ClientApi::scan_prefix).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanResult {
    /// Keys and values, sorted by key.
    pub entries: Vec<(Bytes, Bytes)>,
    /// The sequence of the last commit that the entries reflect. A watch from the next sequence on misses no
    /// commit and repeats none.
    pub revision: u64,
}
