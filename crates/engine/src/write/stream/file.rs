//! The file of a long stream.
//!
//! A [`FileWriter`] writes the file, in the format of a stream segment:
//!
//! ```text
//! segment header | value | padding to 8 bytes | one CRC-32 for each 64 KiB chunk of the value
//! ```
//!
//! [`FileWriter::finish`] returns a [`StreamFile`]. A commit then either copies the value into the log, or
//! *lists* the file in the catalog, which makes it a segment of the store. Only a file that is listed needs a
//! sync.
//!
//! A process without the lock of a shared store cannot add segments. It writes a spool instead, which has no
//! header.
//!
//! Invariants:
//! - The file and its name are durable before the catalog lists it.
//! - A drop removes a file that the catalog does not list. A crash leaves an orphan that the next open
//!   removes.
//! - The bytes of an unsynced file are verified before their use, because the system may have failed to write
//!   them. For the same reason, a later sync of such a file first writes them again.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::env::{Access, Disk, File, uninterrupted};
use crate::error::{Error, Result};
use crate::format::catalog::{Sealed, SegmentDescription};
use crate::format::checksum::{self, Nonce};
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind, stream_file_length};
use crate::format::{CHUNK_BYTES, CHUNK_SIZE, UNIT, align_up};
use crate::log::aligned_writer::AlignedWriter;
use crate::log::catalog_file::CatalogFile;
use crate::log::create::{discard, new_nonce};
use crate::log::leadership::Permit;
use crate::log::reserve::Reserve;
use crate::numbers::{FrameNumber, LogOffset, SegmentId};
use crate::planted::{Bug, NewerBug, planted};
use crate::state::size::space_wait::StreamWait;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// In a store that evicts, a stream checks the free disk space at intervals of this many bytes.
const SPACE_CHECK_BYTES: u64 = 256 << 10;

/// Writes the file of a stream. After an error, the writer must be dropped.
pub(crate) struct FileWriter {
    file: Box<dyn File>,
    name: TemporaryName,
    id: SegmentId,
    nonce: Nonce,
    /// `None` for a spool.
    owner: Option<Owner>,
    /// The length of the value so far.
    written: u64,
    /// The checksum of the unfinished last chunk, which `checksum_table` does not have yet.
    chunk_hasher: crc32fast::Hasher,
    /// The length of the unfinished chunk.
    chunk_bytes: usize,
    /// Buffers the value on its way into the file.
    output: AlignedWriter,
    /// The checksums of the finished chunks, as they follow the value in the file.
    checksum_table: Vec<u8>,
    /// The checksum of all finished chunks together.
    value_hasher: crc32fast::Hasher,
    /// The checksum of the bytes around the value: the header, the padding and the table.
    envelope_hasher: crc32fast::Hasher,
    /// In a store that evicts, lets a write wait for a compaction if the disk is full.
    space_wait: StreamWait,
}

/// The open store that can list the file.
#[derive(Debug)]
struct Owner {
    catalog: Arc<CatalogFile>,
    reserve: Arc<Reserve>,
    /// The length of the longest stream that a commit copies into the log.
    copied_bytes_max: u64,
    /// Keeps this process the leader of a shared store. A new leader would take the file for an orphan.
    _permit: Permit,
}

impl Owner {
    /// Whether a commit should copy a stream of this length into the log. Even a stream below the limit keeps
    /// its file on a small disk, which has shorter segments, or on a nearly full disk, which has no space for
    /// the copy.
    fn prefers_copy(&self, length: u64) -> bool {
        length <= self.copied_bytes_max && self.reserve.affords_copy(length)
    }
}

/// The name of a stream's file. Dropping this removes the file, unless the catalog lists it.
#[derive(Debug)]
struct TemporaryName {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    is_listed: AtomicBool,
}

impl TemporaryName {
    /// Syncs the file, and then its directory, so that the name is durable too.
    fn sync(&self, file: &dyn File) -> Result<()> {
        if !planted(Bug::StreamNotSynced) {
            file.sync_whole().map_err(|e| Error::io("sync", &self.path, &e))?;
        }
        if !planted(Bug::NoDirectorySync) {
            uninterrupted(|| self.disk.sync_dir(&self.dir))
                .map_err(|e| Error::io("sync the directory", &self.dir, &e))?;
        }
        Ok(())
    }
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        if !self.is_listed.load(Ordering::Acquire) {
            discard(&self.disk, &self.path);
        }
    }
}

impl FileWriter {
    /// Creates a file that can become a segment of the store. It takes its id from the counter
    /// `next_segment`.
    pub(crate) fn create(
        state: &StoreState,
        next_segment: &AtomicU64,
        permit: Permit,
        mut space_wait: StreamWait,
    ) -> Result<Self> {
        state.lifecycle.check_writable()?;
        space_wait.repeat(|| state.log.reserve.check_space())?;
        let id = SegmentId(next_segment.fetch_add(1, Ordering::Relaxed));
        let path = state.dir.join(names::segment(id, SegmentKind::Stream));
        let nonce = new_nonce(&state.environment, &path)?;
        let header = SegmentHeader {
            kind: SegmentKind::Stream,
            id,
            nonce,
            store_id: state.log.identity.store_id,
            base: LogOffset(0),
            first_frame: FrameNumber(0),
        };
        let mut writer = space_wait.repeat(|| Self::new(state, path.clone(), id, nonce))?;
        writer.owner = Some(Owner {
            catalog: Arc::clone(&state.log.catalog),
            reserve: Arc::clone(&state.log.reserve),
            copied_bytes_max: state.options.copied_stream_bytes(),
            _permit: permit,
        });
        writer.space_wait = space_wait;
        let header = header.encode();
        writer.envelope_hasher.update(&header);
        writer.write_with_retry(|file, _| file.write_all_at(&header, 0))?;
        Ok(writer)
    }

    /// Creates a spool. Its name is removed at once, so the file ends with its descriptor. The value begins
    /// at the usual offset, behind the unwritten place of the header.
    pub(super) fn spool(state: &StoreState) -> Result<Self> {
        let nonce = new_nonce(&state.environment, &state.dir)?;
        let path = state.dir.join(format!("{}{:032x}", names::SPOOL, u128::from_le_bytes(nonce)));
        // A spool never becomes a segment, so its id is not used.
        let writer = Self::new(state, path, SegmentId(0), nonce)?;
        discard(&writer.name.disk, &writer.name.path);
        Ok(writer)
    }

    /// Creates the empty file, with a writer that has no owner and never waits for space. `create` adds both.
    fn new(state: &StoreState, path: PathBuf, id: SegmentId, nonce: Nonce) -> Result<Self> {
        let disk = Arc::clone(&state.environment.disk);
        Ok(Self {
            file: disk.open(&path, Access::CreateNew).map_err(|e| Error::io("create", &path, &e))?,
            name: TemporaryName { disk, dir: state.dir.clone(), path, is_listed: AtomicBool::new(false) },
            id,
            nonce,
            owner: None,
            written: 0,
            chunk_hasher: checksum::new_hasher(),
            chunk_bytes: 0,
            output: AlignedWriter::buffered(segment_header::LENGTH),
            checksum_table: Vec::new(),
            value_hasher: crc32fast::Hasher::new(),
            envelope_hasher: crc32fast::Hasher::new(),
            space_wait: StreamWait::default(),
        })
    }

    /// Runs `write`, which must be safe to repeat. If the disk is full, a store that evicts waits for a
    /// compaction and runs `write` again.
    fn write_with_retry(
        &mut self,
        mut write: impl FnMut(&dyn File, &mut AlignedWriter) -> io::Result<()>,
    ) -> Result<()> {
        let failed = |cause| Error::io("write to", &self.name.path, &cause);
        self.space_wait.repeat(|| write(&*self.file, &mut self.output).map_err(failed))
    }

    /// Appends to the value, in pieces that do not cross the end of a chunk.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let room_in_chunk = CHUNK_SIZE - self.chunk_bytes;
            let (piece, later_bytes) = bytes.split_at(bytes.len().min(room_in_chunk));
            if self.written.is_multiple_of(SPACE_CHECK_BYTES) {
                // This never fails. If no space comes, the write below or `finish` reports the full disk.
                self.space_wait.until_fits(SPACE_CHECK_BYTES + self.output.buffered_bytes());
            }
            let start = self.output.end();
            self.write_with_retry(|file, output| {
                // A repeated write skips the bytes that the failed attempt has accepted.
                let accepted = usize::try_from(output.end() - start).expect("a chunk is short");
                output.append(file, &piece[accepted..])
            })?;
            self.written += piece.len() as u64;
            self.chunk_hasher.update(piece);
            self.chunk_bytes += piece.len();
            if self.chunk_bytes == CHUNK_SIZE {
                self.end_chunk();
            }
            bytes = later_bytes;
        }
        Ok(())
    }

    /// Adds the checksum of the current chunk to the table and to the checksum of the value.
    fn end_chunk(&mut self) {
        let chunk_hasher = std::mem::replace(&mut self.chunk_hasher, checksum::new_hasher());
        self.chunk_bytes = 0;
        self.value_hasher.combine(&chunk_hasher);
        self.checksum_table.extend_from_slice(&chunk_hasher.finalize().to_le_bytes());
    }

    /// Writes the buffered end of the value, the padding, and the table of checksums.
    fn write_end(&mut self) -> Result<()> {
        if self.chunk_bytes > 0 {
            self.end_chunk();
        }
        self.write_with_retry(|file, output| output.flush(file))?;
        let value_end = segment_header::LENGTH + self.written;
        let padding_bytes = usize::try_from(align_up(value_end, UNIT) - value_end).expect("padding is short");
        let mut trailer = vec![0; padding_bytes];
        trailer.extend_from_slice(&self.checksum_table);
        self.envelope_hasher.update(&trailer);
        self.write_with_retry(|file, _| file.write_all_at(&trailer, value_end))
    }

    /// Completes the file. A file that is meant to be listed is synced here, so that other writers need not
    /// wait for that sync during the commit.
    pub(crate) fn finish(mut self) -> Result<StreamFile> {
        self.write_end()?;
        let mut is_durable = false;
        if let Some(owner) = &self.owner {
            // The stream may have taken blocks that the disk reserve needs. Admitting no further bytes checks
            // that the reserve is still whole.
            self.space_wait.repeat(|| owner.reserve.admit(0, 0))?;
            if !owner.prefers_copy(self.written) {
                self.name.sync(&*self.file)?;
                is_durable = true;
            }
        }
        let description = SegmentDescription {
            id: self.id,
            kind: SegmentKind::Stream,
            nonce: self.nonce,
            base: LogOffset(0),
            first_frame: FrameNumber(0),
            sealed: Some(Sealed { length: stream_file_length(self.written), ..Sealed::default() }),
            payload_checksum: self.value_hasher.finalize(),
            payload_length: self.written,
        };
        Ok(StreamFile {
            description,
            envelope_checksum: self.envelope_hasher.finalize(),
            is_moved_value: false,
            spool: self.owner.is_none().then_some(self.file),
            name: self.name,
            owner: self.owner,
            is_durable: AtomicBool::new(is_durable),
            lease: Arc::new(()),
        })
    }
}

/// The complete file of a stream.
#[derive(Debug)]
pub(crate) struct StreamFile {
    /// The description with which the catalog would list the file.
    pub(crate) description: SegmentDescription,
    /// The checksum of the bytes around the value.
    envelope_checksum: u32,
    /// Whether a commit has made the file for a value that it renames, or gives a new deadline. Later
    /// operations of its group may read such a value, but not a stream that the group itself puts.
    pub(crate) is_moved_value: bool,
    /// The descriptor of a spool, which has no name to open. Any other file is opened for each use.
    spool: Option<Box<dyn File>>,
    name: TemporaryName,
    /// This field follows `name`, so that a drop removes the file before the permit ends.
    owner: Option<Owner>,
    /// Whether the file and its name are synced.
    is_durable: AtomicBool,
    /// Keeps compaction from removing the segment while another commit may still put it. The segment holds a
    /// weak reference to this empty value, and so can tell whether the `StreamFile` still lives.
    lease: Arc<()>,
}

impl StreamFile {
    /// The length of the value.
    pub(crate) fn length(&self) -> u64 {
        self.description.payload_length
    }

    /// Whether the file was written to the open store with this catalog. After a close, the next open of that
    /// store has removed the file.
    pub(super) fn belongs_to(&self, catalog: &Arc<CatalogFile>) -> bool {
        self.owner.as_ref().is_some_and(|owner| Arc::ptr_eq(&owner.catalog, catalog))
    }

    pub(crate) fn is_spooled(&self) -> bool {
        self.spool.is_some()
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.is_durable.load(Ordering::Acquire)
    }

    /// Syncs the file unless it is durable. A file that was meant to be copied needs this if the commit lists
    /// it after all.
    pub(crate) fn make_durable(&self) -> Result<()> {
        if self.is_durable() {
            return Ok(());
        }
        let TemporaryName { disk, path, .. } = &self.name;
        let file = disk.open(path, Access::Write).map_err(|e| Error::io("open", path, &e))?;
        // The descriptor that wrote the file is closed, and only it would report a failed writeback.
        if !planted(NewerBug::StreamNotWrittenAgain) {
            file.write_again(0..stream_file_length(self.length()))
                .map_err(|e| Error::io("write to", path, &e))?;
        }
        self.name.sync(&*file)?;
        self.verify_file(&*file).map_err(|e| Error::io("read", path, &e))?;
        self.is_durable.store(true, Ordering::Release);
        Ok(())
    }

    /// Fails unless every byte of `file` is as it was written.
    fn verify_file(&self, file: &dyn File) -> io::Result<()> {
        let value_end = segment_header::LENGTH + self.length();
        let trailer_bytes =
            usize::try_from(stream_file_length(self.length()) - value_end).map_err(io::Error::other)?;
        let mut envelope = vec![0; segment_header::BYTES + trailer_bytes];
        let (header, trailer) = envelope.split_at_mut(segment_header::BYTES);
        file.read_full_at(header, 0)?;
        file.read_full_at(trailer, value_end)?;
        verify_checksum(crc32fast::hash(&envelope), self.envelope_checksum)?;
        self.read_back(|_| Ok(()))
    }

    /// The verified value, in a map of the file.
    pub(crate) fn value(&self) -> Result<Value> {
        self.map_and_verify().map_err(|e| Error::io("read", &self.name.path, &e))
    }

    fn map_and_verify(&self) -> io::Result<Value> {
        let file = self.name.disk.open(&self.name.path, Access::Read)?;
        let value_end = segment_header::LENGTH + self.length();
        if file.length()? < value_end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let value = Value::new(&file.map_for_store(value_end)?, segment_header::LENGTH, self.length());
        verify_checksum(checksum::plain(&value), self.description.payload_checksum)?;
        Ok(value)
    }

    /// Passes the value to `visit` in pieces. Fails at the end if they have the wrong checksum.
    pub(super) fn read_back(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let file = match &self.spool {
            Some(file) => file,
            None => &self.name.disk.open(&self.name.path, Access::Read)?,
        };
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut hasher = crc32fast::Hasher::new();
        for offset in (0..self.length()).step_by(CHUNK_SIZE) {
            let piece_bytes = usize::try_from(CHUNK_BYTES.min(self.length() - offset)).expect("a chunk");
            let piece = &mut buffer[..piece_bytes];
            file.read_full_at(piece, segment_header::LENGTH + offset)?;
            hasher.update(piece);
            visit(piece)?;
        }
        verify_checksum(hasher.finalize(), self.description.payload_checksum)
    }

    /// A handle that upgrades as long as a commit may still refer to the value.
    pub(crate) fn lease(&self) -> Weak<()> {
        Arc::downgrade(&self.lease)
    }

    /// Whether a commit has added the segment to the catalog.
    pub(crate) fn is_listed(&self) -> bool {
        self.name.is_listed.load(Ordering::Acquire)
    }

    /// Records that the catalog lists the segment, so that the file stays.
    pub(crate) fn set_listed(&self) {
        self.name.is_listed.store(true, Ordering::Release);
    }
}

fn verify_checksum(found: u32, expected: u32) -> io::Result<()> {
    if found == expected { Ok(()) } else { Err(io::Error::other("a staged stream fails its checksum")) }
}
