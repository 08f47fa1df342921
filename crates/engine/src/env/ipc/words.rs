//! A few atomic 64-bit words in a file that several processes map. The writer of a store puts the end of its
//! log there, and readers in other processes load it without a system call.
//!
//! A writer usually stores a word directly in its map. On two kinds of file systems it uses `pwrite` instead,
//! and relies on the kernel to copy an aligned word in one piece:
//!
//! - A copy-on-write file system may need a new block for any change. A change through a map could report a
//!   full disk only by SIGBUS.
//! - A remote file system, such as a folder that a host shares with a container, writes a changed page back
//!   late, perhaps over the words of the next writer.
//!
//! A reader has two calls. `load` reads the map. `read` does the same, except on overlayfs, where a reader's
//! map can become *stale*: it still shows an old copy of the file. There `read` makes a system call to get
//! the present word.
//!
//! Invariant: the memory is reached only through atomics, so any process may change it at any time.
#![expect(unsafe_code, reason = "atomics in a mapped file cannot be expressed in safe Rust")]

use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::{fs, io};

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::OFlags;

use super::directory::SharedDirectory;
use crate::env::memory::mapping::explain_refusal;
use crate::env::{FileSystem, Mount, Permission};

/// The map of the words. They are little-endian in the file.
#[derive(Debug)]
pub(crate) struct SharedWords {
    map: MmapRaw,
    mode: Mode,
}

/// How this process reaches the words.
#[derive(Debug)]
enum Mode {
    /// It only loads from the map.
    Read,
    /// It only reads, on overlayfs. When a writer opens the file, overlayfs may copy it to the upper layer.
    /// The map then keeps the old file, but this descriptor follows to the new one.
    ReadOverlay(fs::File),
    /// It loads and stores in the map.
    WriteMap,
    /// It loads from the map, and stores with `pwrite` on this descriptor.
    WriteFile(fs::File),
}

const WORD_BYTES: usize = 8;

/// The source of a `pwrite`. It lies in one page, so no page fault splits its copy.
#[repr(align(8))]
struct AlignedWord([u8; WORD_BYTES]);

impl SharedWords {
    /// The length of all words together. The `index` of a word is 0 to 15, and `log/head.rs` gives the words
    /// their meanings.
    pub(crate) const BYTES: usize = 128;

    /// Maps the file `name`; `None` if it is missing or too short.
    pub(crate) fn map(dir: &SharedDirectory, name: &str, permission: Permission) -> io::Result<Option<Self>> {
        let is_writable = permission == Permission::Write;
        let flags = if is_writable { OFlags::RDWR } else { OFlags::RDONLY };
        let file = match dir.open_file(name, flags) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => fs::File::from(file?),
        };
        if file.metadata()?.len() < Self::BYTES as u64 {
            return Ok(None);
        }
        let mut options = MmapOptions::new();
        options.len(Self::BYTES);
        let mount = Mount::of(&file)?;
        let needs_pwrite = mount.file_system.copies_on_write() || mount.file_system == FileSystem::Remote;
        if is_writable && !needs_pwrite {
            let map = options.map_raw(&file).map_err(explain_refusal)?;
            return Ok(Some(Self { map, mode: Mode::WriteMap }));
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

    /// Whether [`Self::store`] writes the file with a system call. Such a write wakes the processes that
    /// watch the directory for changes, and a change through the map does not.
    #[inline]
    pub(crate) fn stores_notify(&self) -> bool {
        matches!(self.mode, Mode::WriteFile(_))
    }

    /// Reads the present word, even if the map is stale.
    pub(crate) fn read(&self, index: usize) -> io::Result<u64> {
        let Mode::ReadOverlay(file) = &self.mode else { return Ok(self.load(index)) };
        let mut bytes = [0; WORD_BYTES];
        file.read_exact_at(&mut bytes, file_offset(index))?;
        Ok(u64::from_le_bytes(bytes))
    }

    #[inline]
    fn word(&self, index: usize) -> &AtomicU64 {
        assert!(index < Self::BYTES / WORD_BYTES);
        // SAFETY: a reference requires aligned memory that stays valid. The map begins at a page, includes this
        // word, and lives as long as `self`. All bytes are a valid `AtomicU64`, which others may change. A
        // read-only map gets only relaxed loads, which Rust permits on such memory.
        unsafe { &*self.map.as_ptr().cast::<AtomicU64>().add(index) }
    }

    /// Loads a word, with acquire ordering.
    #[inline]
    pub(crate) fn load(&self, index: usize) -> u64 {
        // The map may be read-only, and Rust permits only relaxed loads on such memory. So a fence adds the
        // ordering.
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

    /// Stores a word with `pwrite`. Fails if the words were not mapped for writing.
    #[cold]
    fn write(&self, index: usize, word: u64) -> io::Result<()> {
        let Mode::WriteFile(file) = &self.mode else { return Err(io::ErrorKind::PermissionDenied.into()) };
        // An unchanged word needs no system call, and so wakes no reader either.
        if self.load(index) == word {
            return Ok(());
        }
        let source = AlignedWord(word.to_le_bytes());
        fence(Ordering::Release);
        file.write_all_at(&source.0, file_offset(index))
    }
}

fn file_offset(index: usize) -> u64 {
    (index * WORD_BYTES) as u64
}
