//! A few atomic words in a file that several processes map.
//!
//! Invariant: the memory is reached only through atomics, so any process may change it at any time.
#![expect(unsafe_code, reason = "atomics in a mapped file cannot be expressed in safe Rust")]

use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::{fs, io};

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::OFlags;

use super::directory::SharedDirectory;

/// The map of the words. They are little-endian in the file.
#[derive(Debug)]
pub(crate) struct SharedWords {
    map: MmapRaw,
    is_writable: bool,
}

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
        let map = if is_writable { options.map_raw(&file) } else { options.map_raw_read_only(&file) }?;
        Ok(Some(Self { map, is_writable }))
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
    pub(crate) fn store(&self, index: usize, word: u64) {
        assert!(self.is_writable);
        self.word(index).store(word.to_le(), Ordering::Release);
    }
}
