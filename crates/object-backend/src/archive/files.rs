//! `Archive` and `ArchiveFile`: files that are kept in an object store. Backups are stored this way.
//!
//! A writer works in three steps:
//!
//! 1. [`ArchiveFile::append`] collects bytes in memory, in the *tail* of the file.
//! 2. [`ArchiveFile::flush`] uploads the tail as a chunk, and adds the chunk to the index in memory.
//! 3. [`Archive::publish`] stores that index as a new object. Only this makes the changes visible.
//!
//! A *continuous* archive serves a backup that appends a little at a time. It merges short chunks, and caches
//! the recent chunks. `Objects` sends all requests to the object store.
//!
//! A file with a known loss seems to end before its first lost chunk: `length` is shorter, and a read of that
//! chunk returns no bytes instead of an error. A reader that needs the whole file must call `check_whole`.
//!
//! A file can have several names, like a file with hard links. Only a file with a name is published.
//!
//! Invariants: other programs see no change before `publish`. An open file holds two chunks in memory at
//! most, and a continuous archive has a bounded cache.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::cache::ChunkCache;
use super::folder::Folder;
use super::index::{Chunk, Index, length_of};
use super::objects::Objects;
use crate::encryption::stored_length;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::IfMissing;

const CHUNK_BYTES: usize = 8 << 20;
/// A continuous archive keeps unused objects for this long, because a restore may be reading them.
const UNUSED_AGE: Duration = Duration::from_secs(3_600);

/// Files in an object store. They grow at their end, and only the new bytes are uploaded.
///
/// [`Archive::publish`] makes all changes visible and durable at once. The archive checks the lengths
/// of its objects, but their contents only if it is encrypted. Clones share the archive, and all methods
/// block.
#[derive(Clone, Debug)]
pub struct Archive(Arc<Mutex<State>>);

/// The state that an archive shares with its clones and its open files.
#[derive(Debug)]
struct State {
    objects: Objects,
    /// The files as this program sees them, including the changes that are not published yet.
    index: Index,
    /// The recent chunks. This field is also the mode: the archive is continuous exactly if it has a cache.
    cache: Option<ChunkCache>,
}

impl State {
    /// The bytes of `chunk`, from the cache or from the object store.
    fn chunk(&mut self, chunk: &Chunk) -> Result<Bytes> {
        let Some(cache) = &mut self.cache else { return self.objects.get_chunk(chunk) };
        if let Some(bytes) = cache.get(&chunk.name) {
            return Ok(bytes);
        }
        let bytes = self.objects.get_chunk(chunk)?;
        cache.insert(&chunk.name, bytes.clone());
        Ok(bytes)
    }

    /// Uploads `tail` as the new last chunk of the file with the number `file`. In a continuous archive, the
    /// new chunk may also take in the last chunks of the file, and replace them.
    fn append(&mut self, file: usize, tail: &[u8]) -> Result<()> {
        let chunks = &self.index.files[file];
        let is_continuous = self.cache.is_some();
        let kept = if is_continuous { count_unmerged(chunks, tail.len() as u64) } else { chunks.len() };
        let start = length_of(&chunks[..kept]);
        let length = length_of(chunks) - start + tail.len() as u64;
        let merged = chunks[kept..].to_vec();

        // The buffer has room for the header and the tags of encryption, so encrypting does not reallocate
        // it.
        let mut bytes = Vec::with_capacity(usize::try_from(stored_length(length)).unwrap_or_default());
        for chunk in &merged {
            bytes.extend_from_slice(&self.chunk(chunk)?);
        }
        bytes.extend_from_slice(tail);
        let bytes = Bytes::from(bytes);

        let chunk = match &mut self.cache {
            // This keeps no clone, because bytes without another owner are encrypted in place.
            None => self.objects.put_chunk(start, bytes)?,
            Some(cache) => {
                let chunk = self.objects.put_chunk(start, bytes.clone())?;
                cache.insert(&chunk.name, bytes);
                chunk
            }
        };
        self.index.files[file].truncate(kept);
        self.index.files[file].push(chunk);
        Ok(())
    }
}

/// The number of leading `chunks` that stay as they are when a continuous archive appends `tail_length`
/// bytes.
///
/// The other chunks are merged into the new chunk, from the back. The merge stops at a chunk that is more
/// than twice as long as the bytes gathered so far, or that no longer fits. So the number of chunks follows
/// the length of the file, and not the number of flushes. For example, a tail of 1 byte turns chunks of 100,
/// 4 and 2 bytes into chunks of 100 and 7 bytes.
fn count_unmerged(chunks: &[Chunk], tail_length: u64) -> usize {
    let mut kept = chunks.len();
    let mut gathered = tail_length;
    for chunk in chunks.iter().rev() {
        let length = chunk.length();
        if length > 2 * gathered || gathered + length > CHUNK_BYTES as u64 {
            break;
        }
        kept -= 1;
        gathered += length;
    }
    kept
}

/// An open file of an [`Archive`].
#[derive(Debug)]
pub struct ArchiveFile {
    archive: Archive,
    /// The position of the file in the `files` of the index.
    number: usize,
    /// Appended bytes that are not uploaded yet.
    tail: Vec<u8>,
    /// The chunk that was read last, and its bytes.
    cached: Option<(Chunk, Bytes)>,
}

impl Archive {
    pub(crate) fn open(location: Location, if_missing: IfMissing) -> Result<Self> {
        let (objects, index) = Objects::open(location, if_missing)?;
        Ok(Self(Arc::new(Mutex::new(State { objects, index, cache: None }))))
    }

    /// Prepares for many short appends. The archive then merges short chunks, so a file can no longer be
    /// truncated to every earlier length. [`Archive::remove_unused`] spares the objects that were in use
    /// during the last hour.
    #[doc(hidden)]
    pub fn make_continuous(&self) {
        self.state().cache.get_or_insert_default();
    }

    /// Lets reads return zeros for the damaged parts of encrypted chunks. The caller must verify the files.
    #[doc(hidden)]
    pub fn salvage(&self) {
        self.state().objects.salvages = true;
    }

    /// Locks the state. A poisoned lock is harmless: every change is one step, so a panic cannot leave the
    /// state inconsistent.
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

    /// Creates an empty file. It replaces any file with this name.
    ///
    /// # Errors
    ///
    /// As [`ArchiveFile::link`].
    pub fn create(&self, name: &str) -> Result<ArchiveFile> {
        // This block releases the lock, which `link` takes again.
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
    /// [`ErrorKind::Locked`] if another program has published since this one opened the archive, and
    /// [`ErrorKind::Damaged`] if an object of a file is gone. After any error, the archive has all of
    /// the changes or none.
    pub fn publish(&self) -> Result<()> {
        let State { objects, index, .. } = &mut *self.state();
        objects.publish(index)
    }

    /// [`Archive::publish`] for a caller that has only removed files. It also works on a full disk.
    #[doc(hidden)]
    pub fn publish_removal(&self) -> Result<()> {
        let State { objects, index, .. } = &mut *self.state();
        objects.publish_removal(index)
    }

    /// [`Archive::publish`] without listing the objects. It is cheaper, but does not notice a missing object.
    #[doc(hidden)]
    pub fn publish_unlisted(&self) -> Result<()> {
        let State { objects, index, .. } = &mut *self.state();
        objects.publish_unlisted(index)
    }

    /// Deletes the objects that no published file needs, also those of killed writers. A program that
    /// still reads a removed file then gets an error.
    ///
    /// # Errors
    ///
    /// If the object store fails. The files stay whole.
    pub fn remove_unused(&self) -> Result<()> {
        let mut state = self.state();
        let age = if state.cache.is_some() { UNUSED_AGE } else { Duration::ZERO };
        state.objects.remove_unused(age)
    }
}

/// The calls with which backups survive lost objects and failed uploads.
///
/// After a check, a file seems to end before its first lost chunk, so that its writer copies the rest again.
/// The index still names all chunks, because an operator may bring the lost chunk back.
///
/// Leftovers are chunks that a failed attempt has uploaded but not published. The next attempt reuses a
/// leftover if it needs a chunk with the same bytes.
#[doc(hidden)]
impl Archive {
    /// Drops the unpublished changes, and checks the newest state with one listing. Returns the newly found
    /// losses. No file may be open.
    pub fn reload(&self) -> Result<Vec<Error>> {
        let State { objects, index, cache } = &mut *self.state();
        if let Some(cache) = cache {
            *cache = ChunkCache::default();
        }
        objects.reload(index)
    }

    /// Checks the present state with one listing, and returns the newly found losses.
    pub(crate) fn check(&self) -> Result<Vec<Error>> {
        let State { objects, index, .. } = &mut *self.state();
        objects.check(index)
    }

    /// Fails unless this program may write, and the service supports conditional puts.
    pub fn check_writable(&self) -> Result<()> {
        self.state().objects.check_writable()
    }

    /// Whether the unused leftovers have more bytes than the current attempt has uploaded and reused.
    pub fn are_leftovers_piling_up(&self) -> bool {
        self.state().objects.are_leftovers_piling_up()
    }

    /// Deletes the uploads of failed attempts. Nothing may have changed since [`Archive::reload`].
    pub fn remove_leftovers(&self) -> Result<()> {
        let State { objects, index, .. } = &mut *self.state();
        objects.remove_leftovers(index)
    }

    /// Stops reusing leftovers, because they may be damaged.
    pub(crate) fn forget_leftovers(&self) {
        self.state().objects.forget_leftovers();
    }

    /// [`Archive::remove_unused`] for a full bucket. It spares nothing for running restores.
    pub fn remove_unused_now(&self) -> Result<()> {
        self.state().objects.remove_unused(Duration::ZERO)
    }

    /// The files whose names begin with `prefix`, as read-only objects.
    pub(crate) fn folder(&self, prefix: &str) -> Location {
        let state = self.state();
        Folder::locate(&state.objects, &state.index, prefix)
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

    /// The length in bytes. If a chunk is known to be lost, the file ends before that chunk.
    pub fn length(&self) -> u64 {
        self.first_loss().unwrap_or_else(|| self.written_length())
    }

    /// The length of all chunks, lost or not, and of the tail.
    fn written_length(&self) -> u64 {
        length_of(&self.archive.state().index.files[self.number]) + self.tail.len() as u64
    }

    /// Fails if a chunk is known to be lost, and names its object.
    pub(crate) fn check_whole(&self) -> Result<()> {
        let state = self.archive.state();
        state.index.files[self.number].iter().try_for_each(|chunk| state.objects.refuse_lost(chunk))
    }

    /// The offset in this file of the first chunk that is known to be lost; `None` if no loss is known.
    pub(crate) fn first_loss(&self) -> Option<u64> {
        let state = self.archive.state();
        let chunks = &state.index.files[self.number];
        let first_lost = chunks.iter().find(|chunk| state.objects.is_lost(chunk))?;
        Some(first_lost.start)
    }

    /// [`ArchiveFile::append`] at `offset`. If the file does not end there, this first truncates it.
    #[doc(hidden)]
    pub fn append_at(&mut self, bytes: &[u8], offset: u64) -> Result<usize> {
        if offset != self.written_length() {
            self.truncate(offset)?;
        }
        self.append(bytes)
    }

    /// Reads some bytes from `offset` on, and returns their number; 0 at the end.
    ///
    /// # Errors
    ///
    /// If an object is missing or truncated, or if the object store fails.
    pub fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let mut state = self.archive.state();
        let chunks = &state.index.files[self.number];
        let chunk_index = chunks.partition_point(|chunk| chunk.end <= offset);
        // `source` is the chunk that contains `offset`, or the tail if `offset` lies after all chunks.
        let (source_start, source) = match chunks.get(chunk_index).cloned() {
            None => (length_of(chunks), &self.tail[..]),
            Some(chunk) => {
                let cached = self.cached.take().filter(|(cached_chunk, _)| *cached_chunk == chunk);
                let loaded = match cached {
                    Some(cached) => cached,
                    None => match state.chunk(&chunk) {
                        Ok(bytes) => (chunk.clone(), bytes),
                        // A file seems to end before a lost chunk.
                        Err(_) if state.objects.is_lost(&chunk) => return Ok(0),
                        Err(error) => return Err(error),
                    },
                };
                let (_, bytes) = self.cached.insert(loaded);
                (chunk.start, &bytes[..])
            }
        };
        // No bytes are available if `offset` lies after the end of the file.
        let offset_in_source = usize::try_from(offset - source_start).ok();
        let available = offset_in_source.and_then(|at| source.get(at..)).unwrap_or_default();
        let length = available.len().min(buffer.len());
        buffer[..length].copy_from_slice(&available[..length]);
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
            self.archive.state().append(self.number, &self.tail)?;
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
