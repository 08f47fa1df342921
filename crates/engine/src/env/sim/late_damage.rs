//! Damage that arrives after the first read.
//!
//! The private maps and scratch files of a simulated disk are usually plain memory, which no damage reaches. On
//! request they are maps of real unnamed files, so the system decides which pages were copied on write.
//!
//! `SimDisk::allow_late_damage` makes that request. The tests of F34 use it on Linux.
//!
//! Invariant: only [`SimDisk::damage`] and [`SimDisk::damage_scratch`] write to those files after they are mapped.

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
    private: Vec<(NodeId, fs::File)>,
    scratch: Vec<fs::File>,
}

impl BackingFiles {
    pub(super) fn map_private(&mut self, node: NodeId, contents: &[u8]) -> io::Result<PrivateMap> {
        let mut file = unnamed_file()?;
        file.write_all(contents)?;
        let map = store_file::map_private(&file, contents.len() as u64)?;
        self.private.push((node, file));
        Ok(map)
    }

    pub(super) fn map_scratch(&mut self, length: u64) -> io::Result<ScratchMap> {
        let file = unnamed_file()?;
        file.set_len(length)?;
        self.scratch.push(file.try_clone()?);
        store_file::map_unnamed(file).map(ScratchMap)
    }
}

/// Like a failing device, these calls break the rule that only a store changes its files. No other thread may use
/// the store meanwhile. Only Linux is known to show the damage in a private map.
#[doc(hidden)]
impl SimDisk {
    /// Lets damage reach the private maps and scratch files that are made from now on. Each takes a descriptor.
    pub fn allow_late_damage(&self) {
        self.state().backing_files.get_or_insert_default();
    }

    /// Overwrites bytes of a file, in all its maps too. Pages that were copied on write keep their bytes.
    pub fn damage(&self, path: &Path, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.edit(path, |contents| contents[offset..][..bytes.len()].copy_from_slice(bytes));
        let state = self.state();
        let damaged = state.resolve(path)?;
        let files = state.backing_files.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        for (_, file) in files.private.iter().filter(|(node, _)| *node == damaged) {
            overwrite(file, offset, bytes)?;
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
