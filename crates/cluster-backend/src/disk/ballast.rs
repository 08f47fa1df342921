//! Reserves disk blocks while a node runs, so that its next start succeeds on a disk that others have filled.
//!
//! Invariant: the contents of the file are irrelevant. The node deletes it before it opens anything else, and
//! creates it again when it runs. A snapshot that frees space may borrow it. It never takes more than half of
//! the free space.

use std::io;

use crate::env::DiskPath;

/// The smallest reserve in bytes.
const BYTES_MIN: u64 = 1 << 20;
/// Bytes written at a time on file systems that cannot reserve blocks.
const PIECE_BYTES: usize = 1 << 20;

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

    /// Releases the blocks. If that fails, the start continues without them.
    pub(crate) fn release(&self) {
        self.path.discard();
    }

    /// Reserves a quarter of the node's size on disk, but at most `most_bytes`. Keeps the present reserve if
    /// that is more than half of the new size.
    ///
    /// # Errors
    ///
    /// If the blocks cannot be reserved. None are reserved then.
    pub(crate) fn hold(&self, node_bytes: u64, free_bytes: u64, most_bytes: u64) -> io::Result<()> {
        let held = self.path.length().unwrap_or(0);
        let wanted =
            (node_bytes / 4).clamp(BYTES_MIN, most_bytes.max(BYTES_MIN)).min((free_bytes + held) / 2);
        if wanted / 2 < held || wanted < BYTES_MIN / 4 {
            return Ok(());
        }
        let allocated = allocate(&self.path, wanted);
        if allocated.is_err() {
            self.release();
        }
        allocated
    }
}

fn allocate(path: &DiskPath, bytes: u64) -> io::Result<()> {
    let file = path.create()?;
    match file.allocate(bytes) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let piece = vec![0xa5; PIECE_BYTES];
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
        let held = || std::fs::metadata(dir.path().join("ballast")).map_or(0, |found| found.len() / MIB);
        ballast.release();
        ballast.hold(0, 1_000 * MIB, 8 * MIB).unwrap();
        assert_eq!(held(), 1, "a new node takes little");
        ballast.hold(16 * MIB, 1_000 * MIB, 8 * MIB).unwrap();
        assert_eq!(held(), 4);
        ballast.hold(20 * MIB, 1_000 * MIB, 8 * MIB).unwrap();
        assert_eq!(held(), 4, "it is nearly as much");
        ballast.hold(1_000 * MIB, 1_000 * MIB, 8 * MIB).unwrap();
        assert_eq!(held(), 8);
        ballast.release();
        assert_eq!(held(), 0);
        ballast.hold(1_000 * MIB, 6 * MIB, 8 * MIB).unwrap();
        assert_eq!(held(), 3);
    }
}
