//! A few atomic words in a file that several processes map.
//!
//! Invariant: the memory is reached only through atomics, so any process may change it at any time.
//!
//! A copy-on-write file system may need a new block for any store, and a store to a map reports a full disk by
//! SIGBUS. So `pwrite` stores the words there. That relies on the kernel to copy an aligned word in one piece.
#![expect(unsafe_code, reason = "atomics in a mapped file cannot be expressed in safe Rust")]

use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::{fs, io};

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::OFlags;

use super::directory::SharedDirectory;
use crate::env::memory::mapping::explain_refusal;
use crate::env::{FileSystem, Mount};

/// The map of the words. They are little-endian in the file.
#[derive(Debug)]
pub(crate) struct SharedWords {
    map: MmapRaw,
    mode: Mode,
}

#[derive(Debug)]
enum Mode {
    Read,
    /// Unlike the map, the descriptor follows the file to the upper layer of overlayfs.
    ReadOverlay(fs::File),
    WriteMap,
    WriteFile(fs::File),
}

/// The source of a `pwrite`. It lies in one page, so no page fault splits its copy.
#[repr(align(8))]
struct AlignedWord([u8; 8]);

impl SharedWords {
    pub(crate) const BYTES: usize = 128;

    /// Maps the file `name`; `None` if it is missing or too short.
    pub(crate) fn map(dir: &SharedDirectory, name: &str, is_writable: bool) -> io::Result<Option<Self>> {
        let file = match dir.open_file(name, if is_writable { OFlags::RDWR } else { OFlags::RDONLY }) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => fs::File::from(file?),
        };
        if file.metadata()?.len() < Self::BYTES as u64 {
            return Ok(None);
        }
        let mut options = MmapOptions::new();
        options.len(Self::BYTES);
        let mount = Mount::of(&file)?;
        // A shared folder writes a changed page back late, perhaps over the words of the next writer.
        if is_writable && !mount.file_system.copies_on_write() && mount.file_system != FileSystem::Remote {
            return Ok(Some(Self {
                map: options.map_raw(&file).map_err(explain_refusal)?,
                mode: Mode::WriteMap,
            }));
        }
        let map = options.map_raw_read_only(&file).map_err(explain_refusal)?;
        let mode = if is_writable {
            Mode::WriteFile(file)
        } else if mount.is_overlay {
            Mode::ReadOverlay(file)
        } else {
            Mode::Read
        };
        Ok(Some(Self { map, mode }))
    }

    /// Whether the map may miss the stores of a writer that opens the file later.
    pub(crate) fn may_become_stale(&self) -> bool {
        matches!(self.mode, Mode::ReadOverlay(_))
    }

    /// Whether each store is a write of the file, and so wakes the subscribers of its directory.
    #[inline]
    pub(crate) fn stores_notify(&self) -> bool {
        matches!(self.mode, Mode::WriteFile(_))
    }

    /// Reads the present word, even if the map is stale.
    pub(crate) fn read(&self, index: usize) -> io::Result<u64> {
        let Mode::ReadOverlay(file) = &self.mode else { return Ok(self.load(index)) };
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 8 * index as u64)?;
        Ok(u64::from_le_bytes(bytes))
    }

    #[inline]
    fn word(&self, index: usize) -> &AtomicU64 {
        assert!(index < Self::BYTES / 8);
        // SAFETY: a reference requires aligned memory that stays valid. The map begins at a page, includes this
        // word, and lives as long as `self`. All bytes are a valid `AtomicU64`, which others may change. A
        // read-only map gets only relaxed loads, which Rust permits on such memory.
        unsafe { &*self.map.as_ptr().cast::<AtomicU64>().add(index) }
    }

    /// Loads a word, with acquire ordering.
    #[inline]
    pub(crate) fn load(&self, index: usize) -> u64 {
        let word = self.word(index).load(Ordering::Relaxed);
        fence(Ordering::Acquire);
        u64::from_le(word)
    }

    /// Stores a word, with release ordering.
    #[inline]
    pub(crate) fn store(&self, index: usize, word: u64) -> io::Result<()> {
        let Mode::WriteMap = self.mode else { return self.write(index, word) };
        self.word(index).store(word.to_le(), Ordering::Release);
        Ok(())
    }

    #[cold]
    fn write(&self, index: usize, word: u64) -> io::Result<()> {
        match &self.mode {
            Mode::WriteFile(_) if self.load(index) == word => {}
            Mode::WriteFile(file) => {
                let source = AlignedWord(word.to_le_bytes());
                fence(Ordering::Release);
                file.write_all_at(&source.0, 8 * index as u64)?;
            }
            _ => return Err(io::ErrorKind::PermissionDenied.into()),
        }
        Ok(())
    }
}
