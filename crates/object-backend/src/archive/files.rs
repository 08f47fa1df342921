//! `Archive` and `ArchiveFile`: the interface to the files of an archive.
//!
//! Invariant: other programs see no change before `publish`. An open file holds two chunks in memory
//! at most.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::index::{Chunk, Index, length_of};
use super::objects::Objects;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;

const CHUNK_BYTES: usize = 8 << 20;

/// Files in an object store. They grow at their end, and only the new bytes are uploaded.
///
/// [`Archive::publish`] makes all changes visible and durable at once. The archive checks the lengths
/// of its objects, but not their contents. Clones share the archive, and all methods block.
#[derive(Clone, Debug)]
pub struct Archive(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    objects: Objects,
    index: Index,
}

/// An open file of an [`Archive`].
#[derive(Debug)]
pub struct ArchiveFile {
    archive: Archive,
    number: usize,
    /// Appended bytes that are not uploaded yet.
    tail: Vec<u8>,
    /// The chunk that was read last.
    cached: Option<(Chunk, Bytes)>,
}

impl Archive {
    pub(crate) fn open(location: Location) -> Result<Self> {
        let (objects, index) = Objects::open(location)?;
        Ok(Self(Arc::new(Mutex::new(State { objects, index }))))
    }

    /// Every change is one step, so a panic cannot leave the state inconsistent.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle(&self, number: usize) -> ArchiveFile {
        ArchiveFile { archive: self.clone(), number, tail: Vec::new(), cached: None }
    }

    /// The names of all files, in ascending order.
    pub fn names(&self) -> Vec<String> {
        self.state().index.names.keys().cloned().collect()
    }

    /// Opens a file; `None` if no file has this name.
    pub fn file(&self, name: &str) -> Option<ArchiveFile> {
        self.state().index.names.get(name).map(|number| self.handle(*number))
    }

    /// Creates an empty file, in place of another one with this name.
    ///
    /// # Errors
    ///
    /// As [`ArchiveFile::link`].
    pub fn create(&self, name: &str) -> Result<ArchiveFile> {
        let file = {
            let files = &mut self.state().index.files;
            files.push(Vec::new());
            self.handle(files.len() - 1)
        };
        file.link(name)?;
        Ok(file)
    }

    /// Removes a name, and returns whether it existed.
    pub fn remove(&self, name: &str) -> bool {
        self.state().index.names.remove(name).is_some()
    }

    /// Makes the names and all flushed bytes visible and durable.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Fenced`] if another program has published since this one opened the archive, and
    /// [`ErrorKind::Damaged`] if an object of a file is gone. After any error, the archive has all of
    /// the changes or none.
    pub fn publish(&self) -> Result<()> {
        let State { objects, index } = &mut *self.state();
        objects.publish(index)
    }

    /// Deletes the objects that no published file needs, also those of killed writers. A program that
    /// still reads a removed file then gets an error.
    ///
    /// # Errors
    ///
    /// If the object store fails. The files stay whole.
    pub fn remove_unused(&self) -> Result<()> {
        self.state().objects.remove_unused()
    }
}

impl ArchiveFile {
    /// Gives the file another name, in place of another file with this name.
    ///
    /// # Errors
    ///
    /// If the name has a control character.
    pub fn link(&self, name: &str) -> Result<()> {
        if name.contains(char::is_control) {
            return Err(Error::new(ErrorKind::InvalidInput, format!("{name:?} cannot name a file")));
        }
        self.archive.state().index.names.insert(name.to_owned(), self.number);
        Ok(())
    }

    /// The length in bytes.
    pub fn length(&self) -> u64 {
        length_of(&self.archive.state().index.files[self.number]) + self.tail.len() as u64
    }

    /// Reads some bytes from `offset` on, and returns their number; 0 at the end.
    ///
    /// # Errors
    ///
    /// If an object is missing or truncated, or if the object store fails.
    pub fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let state = self.archive.state();
        let chunks = &state.index.files[self.number];
        let (start, bytes) = match chunks.get(chunks.partition_point(|chunk| chunk.end <= offset)) {
            None => (length_of(chunks), &self.tail[..]),
            Some(chunk) => {
                let cached = match self.cached.take().filter(|(cached, _)| cached == chunk) {
                    Some(cached) => cached,
                    None => (chunk.clone(), state.objects.get_chunk(chunk)?),
                };
                (chunk.start, &self.cached.insert(cached).1[..])
            }
        };
        let rest = usize::try_from(offset - start).ok().and_then(|at| bytes.get(at..)).unwrap_or_default();
        let length = rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    /// Appends some of `bytes`, and returns their number. They are lost without a later
    /// [`flush`](Self::flush).
    ///
    /// # Errors
    ///
    /// If the object store fails.
    pub fn append(&mut self, bytes: &[u8]) -> Result<usize> {
        if self.tail.len() == CHUNK_BYTES {
            self.flush()?;
        }
        let length = bytes.len().min(CHUNK_BYTES - self.tail.len());
        self.tail.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    /// Uploads the appended bytes.
    ///
    /// # Errors
    ///
    /// If the object store fails. The call can be repeated.
    pub fn flush(&mut self) -> Result<()> {
        if !self.tail.is_empty() {
            let State { objects, index } = &mut *self.archive.state();
            let chunks = &mut index.files[self.number];
            chunks.push(objects.put_chunk(length_of(chunks), Bytes::copy_from_slice(&self.tail))?);
            self.tail.clear();
        }
        Ok(())
    }

    /// Truncates the file to a length that it had at a flush.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] for another length.
    pub fn truncate(&mut self, length: u64) -> Result<()> {
        let chunks = &mut self.archive.state().index.files[self.number];
        let kept = chunks.partition_point(|chunk| chunk.end <= length);
        if length_of(&chunks[..kept]) != length {
            return Err(Error::new(ErrorKind::InvalidInput, format!("no chunk ends at byte {length}")));
        }
        chunks.truncate(kept);
        self.tail.clear();
        Ok(())
    }
}
