//! `Ballast`: a file that reserves disk blocks while a node runs, so that its next start succeeds on a disk
//! that others have filled.
//!
//! 1. At its start, the node deletes the file before it opens its log and its store. That frees the blocks.
//! 2. While the node runs, the task that watches the disk calls `hold` regularly. The file grows with the
//!    node.
//! 3. If a snapshot that would free space does not fit, that task deletes the file, and creates it again
//!    afterwards.
//!
//! Invariants: the contents of the file are irrelevant. It never takes more than half of the free space.

use std::io;

use crate::env::DiskPath;

/// The size of the ballast of a small node, if the disk has enough free space.
const BYTES_MIN: u64 = 1 << 20;
/// If the free space allows less than this, the node makes no ballast.
const USEFUL_BYTES_MIN: u64 = BYTES_MIN / 4;
/// Bytes written at a time on file systems that cannot reserve blocks.
const PIECE_BYTES: usize = 1 << 20;
/// The byte that is written there. It is not zero, because a file system may store zeros without blocks.
const FILL_BYTE: u8 = 0xa5;

/// The file that reserves the blocks.
#[derive(Debug)]
pub(crate) struct Ballast {
    path: DiskPath,
}

impl Ballast {
    /// The ballast at `path`, whether the file exists or not.
    pub(crate) fn at(path: DiskPath) -> Self {
        Self { path }
    }

    /// Deletes the file, which frees its blocks. A failure is only logged.
    pub(crate) fn release(&self) {
        self.path.discard();
    }

    /// Reserves a quarter of `node_bytes`, the node's size on disk, but at most `bytes_max` and half of the
    /// free space. The file stays as it is if it has more than half of that size already.
    ///
    /// # Errors
    ///
    /// If the blocks cannot be reserved. None are reserved then.
    pub(crate) fn hold(&self, node_bytes: u64, free_bytes: u64, bytes_max: u64) -> io::Result<()> {
        let present_bytes = self.path.length().unwrap_or(0);
        let proportional_bytes = (node_bytes / 4).clamp(BYTES_MIN, bytes_max.max(BYTES_MIN));
        // The present file is replaced, so its blocks count as free.
        let affordable_bytes = (free_bytes + present_bytes) / 2;
        let target_bytes = proportional_bytes.min(affordable_bytes);

        let is_large_enough = present_bytes > target_bytes / 2;
        if is_large_enough || target_bytes < USEFUL_BYTES_MIN {
            return Ok(());
        }
        let allocated = allocate(&self.path, target_bytes);
        if allocated.is_err() {
            self.release();
        }
        allocated
    }
}

/// Creates or empties the file at `path`, and gives it blocks for `bytes`. It writes them if the file system
/// cannot reserve blocks.
fn allocate(path: &DiskPath, bytes: u64) -> io::Result<()> {
    let file = path.create()?;
    match file.allocate(bytes) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let piece = vec![FILL_BYTE; PIECE_BYTES];
            for offset in (0..bytes).step_by(PIECE_BYTES) {
                file.write_all_at(&piece, offset)?;
            }
        }
        Err(error) => return Err(error),
    }
    file.sync_whole()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn f09_the_ballast_grows_with_the_node_and_leaves_half_of_the_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = Ballast::at(DiskPath::new(dir.path().join("ballast")));
        let held_mib = || std::fs::metadata(dir.path().join("ballast")).map_or(0, |found| found.len() / MIB);
        // The ballast may have 8 MiB at most.
        let hold =
            |node_mib: u64, free_mib: u64| ballast.hold(node_mib * MIB, free_mib * MIB, 8 * MIB).unwrap();
        // A release without a file does no harm.
        ballast.release();

        hold(0, 1_000);
        assert_eq!(held_mib(), 1, "a new node takes little");
        hold(16, 1_000);
        assert_eq!(held_mib(), 4, "a quarter of the node");
        hold(20, 1_000);
        assert_eq!(held_mib(), 4, "4 MiB are more than half of the 5 MiB that it would take");
        hold(1_000, 1_000);
        assert_eq!(held_mib(), 8, "the maximum");

        ballast.release();
        assert_eq!(held_mib(), 0);
        hold(1_000, 6);
        assert_eq!(held_mib(), 3, "half of the free space");
    }
}
