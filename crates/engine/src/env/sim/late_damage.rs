//! Lets a test damage data that the store has already mapped and verified.
//!
//! The system may read a mapped page from the disk again at any time, so a failing device can change it. This
//! concerns *private maps*, the copy-on-write maps of a file, and *scratch files*, the unnamed files that
//! hold long arrays of the indexes. On the simulated disk both are usually plain memory, which no damage
//! reaches.
//!
//! 1. The test calls [`SimDisk::allow_late_damage`].
//! 2. From then on, each new private map and scratch file is a map of a real, unnamed *backing file*.
//! 3. [`SimDisk::damage`] or [`SimDisk::damage_scratch`] writes to the backing files. The real system then
//!    decides which pages show the damage, and which were already copied on write.
//!
//! Invariant: only those two methods write to a backing file from outside its map, once it is mapped.

use std::fs;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

use super::directory::NodeId;
use super::disk::SimDisk;
use crate::env::fs::memory_disk::unnamed_file;
use crate::env::fs::store_file;
use crate::env::{PrivateMap, ScratchMap};

/// The real files behind the maps of a simulated disk.
#[derive(Debug, Default)]
pub(super) struct BackingFiles {
    /// The backing file of each private map, with the id of the simulated file that it copies.
    private: Vec<(NodeId, fs::File)>,
    scratch: Vec<fs::File>,
}

impl BackingFiles {
    /// Copies `contents`, the bytes of the simulated file `node`, into a new backing file, and maps that
    /// file.
    pub(super) fn map_private(&mut self, node: NodeId, contents: &[u8]) -> io::Result<PrivateMap> {
        let mut file = unnamed_file()?;
        file.write_all(contents)?;
        let map = store_file::map_private(&file, contents.len() as u64)?;
        self.private.push((node, file));
        Ok(map)
    }

    /// Maps a new backing file of `length` zero bytes for writing.
    pub(super) fn map_scratch(&mut self, length: u64) -> io::Result<ScratchMap> {
        let file = unnamed_file()?;
        file.set_len(length)?;
        self.scratch.push(file.try_clone()?);
        store_file::map_unnamed(file).map(ScratchMap)
    }
}

/// Like a failing device, these calls break the rule that only a store changes its files. No other thread may
/// use the store meanwhile. Only Linux is known to show the damage in a private map.
#[doc(hidden)]
impl SimDisk {
    /// Lets damage reach the private maps and scratch files that are made from now on. Each of them keeps a
    /// file descriptor open.
    pub fn allow_late_damage(&self) {
        self.state().backing_files.get_or_insert_default();
    }

    /// Overwrites bytes of a file, in all its maps too. Pages that were copied on write keep their bytes.
    pub fn damage(&self, path: &Path, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.edit(path, |contents| contents[offset..][..bytes.len()].copy_from_slice(bytes));
        let state = self.state();
        let damaged_node = state.resolve(path)?;
        let files = state.backing_files.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        for (node, file) in &files.private {
            if *node == damaged_node {
                overwrite(file, offset, bytes)?;
            }
        }
        Ok(())
    }

    /// Overwrites bytes of every scratch file.
    pub fn damage_scratch(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let state = self.state();
        let files = state.backing_files.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        files.scratch.iter().try_for_each(|file| overwrite(file, offset, bytes))
    }
}

fn overwrite(mut file: &fs::File, offset: usize, bytes: &[u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset as u64))?;
    file.write_all(bytes)
}
