//! A trace of the disk operations, to compare two runs with the same seed.

use std::io;
use std::path::PathBuf;

use super::fault::Op;

/// An operation, except reads and lookups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    /// The kind of operation.
    pub op: Op,
    /// The path by which the file or directory was opened.
    pub path: PathBuf,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// The number of bytes, or the new length.
    pub length: u64,
    /// A hash of the written bytes. (Not a CRC, because all bytes that end in their own CRC have the same
    /// one.)
    pub check: u64,
    /// The error, if the operation failed.
    pub error: Option<io::ErrorKind>,
}
