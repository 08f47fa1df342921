//! A trace of the disk operations, to compare two runs with the same seed.

use std::io;
use std::path::{Path, PathBuf};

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

impl Traced {
    /// An operation without an offset, a length or written bytes.
    pub(super) fn of(op: Op, path: &Path) -> Self {
        Self { op, path: path.to_owned(), offset: 0, length: 0, check: 0, error: None }
    }
}
