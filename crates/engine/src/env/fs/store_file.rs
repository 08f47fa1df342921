//! Creates the memory maps of a store's files.
//!
//! A store reads its maps through `&[u8]`, and the bytes behind such a reference must not change. So the
//! constructors of these maps are unsafe. This file calls them, and gives the two promises that they require.
//!
//! **First promise: nobody but the store changes its files.** Neither the language nor the system can enforce
//! this, so `docs/reference/guarantees.md` demands it from the other programs on the machine. Only the holder
//! of the store's lock writes. A program that writes anyway, with `std::fs` or its own
//! [`RealDisk`](crate::env::RealDisk), changes bytes that the compiler considers constant. Opening a store is
//! still a safe function: if it were unsafe, every caller would have to promise what no caller can ensure.
//!
//! **Second promise: the store borrows no bytes that it will still write.**
//!
//! - In the active segment, readers use only the part before its published end, the end of the last visible
//!   commit. The writer appends after it.
//! - All other segments and all checkpoints are complete before they are mapped.
//! - An open reads the end of the last segment before there is a writer.
//! - Files are truncated only beyond the published end. Mapped files may be removed, which does not affect a
//!   map.
//! - A new map borrows all its bytes for a moment. No thread writes the file then: it is new, complete, or
//!   being opened.
//!
//! The writer may also be another process. Readers then take the published end from the file `head`, and
//! recovery keeps every valid frame in its file. `docs/internals/unsafe.md` has these rules and their two
//! limits.
#![expect(unsafe_code, reason = "the promises of `mapping.rs` and `private_map.rs` are given here")]

use std::fs;
use std::io;
use std::path::Path;

use crate::env::{Disk, File, Map, PrivateMap, StoreMap};
use crate::error::is_full;

/// A file that is extended only for its map takes at most one part in this many of the free space.
const FREE_SPACE_SHARE: u64 = 8;
/// The new length of such a file is rounded up to a multiple of this.
const BLOCK_BYTES: u64 = 4096;

/// Maps the first `length` bytes of a store's file.
pub(super) fn map(file: &fs::File, length: u64) -> io::Result<Map> {
    // SAFETY: `of_store_file` requires that borrowed bytes do not change. Both promises in the module
    // documentation ensure that.
    unsafe { Map::of_store_file(file, length) }
}

/// Like [`map`], but the file may still be shorter. Windows has no such maps.
pub(super) fn map_ahead(file: &fs::File, length: u64) -> io::Result<Map> {
    if cfg!(windows) { Err(io::ErrorKind::Unsupported.into()) } else { map(file, length) }
}

/// Maps the first `length` bytes of a store's file that is no longer written, copy on write.
pub(in crate::env) fn map_private(file: &fs::File, length: u64) -> io::Result<PrivateMap> {
    // SAFETY: `of_store_file` requires that the file does not change. It was complete before it got its name,
    // and nobody else changes it (first promise in the module documentation).
    unsafe { PrivateMap::of_store_file(file, length) }
}

/// Maps a whole file that never had a name, for reading and writing.
#[cfg(any(target_os = "linux", test, feature = "sim"))]
pub(in crate::env) fn map_unnamed(file: fs::File) -> io::Result<memmap2::MmapMut> {
    // SAFETY: `map_mut` requires that the file changes only through the map. Nobody can open the file, and
    // its only descriptor is closed here. Only the simulated disk keeps another, to damage the file in a test.
    unsafe { memmap2::MmapMut::map_mut(&file) }
}

impl dyn File + '_ {
    /// [`File::map`] for the store to which the file belongs.
    pub(crate) fn map_for_store(&self, length: u64) -> io::Result<StoreMap> {
        // SAFETY: `StoreMap::new` requires that the store does not write the bytes that it borrows (second
        // promise in the module documentation).
        self.map(length).map(|map| unsafe { StoreMap::new(map) })
    }

    /// [`File::map_ahead`] for the store to which the file belongs.
    pub(crate) fn map_ahead_for_store(&self, length: u64) -> io::Result<StoreMap> {
        // SAFETY: as in `map_for_store`.
        self.map_ahead(length).map(|map| unsafe { StoreMap::new(map) })
    }

    /// Maps a file in `dir` that the store will append to. If a map cannot exceed its file, this extends the
    /// file first. On a nearly full disk the map is then shorter than `length`.
    pub(crate) fn map_for_appends(&self, length: u64, disk: &dyn Disk, dir: &Path) -> io::Result<StoreMap> {
        match self.map_ahead_for_store(length) {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => {}
            mapped => return mapped,
        }

        // A map cannot exceed its file here. Extend the file, but only by a share of the free space.
        let file_length = self.length()?;
        let growth_max = disk.free_bytes(dir)?.map_or(length, |free| free / FREE_SPACE_SHARE);
        let new_length = length.min((file_length + growth_max).next_multiple_of(BLOCK_BYTES));
        match self.allocate_whole(file_length, new_length) {
            Ok(()) => self.map_for_store(new_length),
            // The file cannot grow, so the map covers only its present bytes.
            Err(e) if is_full(&e) || e.kind() == io::ErrorKind::ResourceBusy => {
                self.map_for_store(file_length.min(length))
            }
            Err(e) => Err(e),
        }
    }
}
