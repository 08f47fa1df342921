//! Writes a checkpoint under a temporary name: first the sections, then the table, then the head.
//!
//! Invariant: the file gets its final name only when it is completely durable. If anything fails before that,
//! it is removed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::env::{Access, Disk, File, uninterrupted};
use crate::error::{Error, Result};
use crate::format::bytes::length_u64;
use crate::format::checkpoint::{ALIGN, Chunks, HEAD_BYTES, Head, Section, SectionKind, Table};
use crate::format::{CHUNK_SIZE, align_up, checksum, names};
use crate::log::aligned_writer::AlignedWriter;
use crate::planted::{Bug, planted};

/// How many bytes to pass on at once.
const WRITE_BYTES: usize = 256 << 10;

/// A checkpoint that is being written.
#[derive(Debug)]
pub(crate) struct CheckpointWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file: Box<dyn File>,
    steps: AlignedWriter,
    /// Bytes that are not passed on yet, and their offset in the file.
    buffer: Vec<u8>,
    buffer_at: u64,
    /// The end of the last complete chunk.
    chunk_at: usize,
    pub(crate) table: Table,
}

impl CheckpointWriter {
    /// Begins a checkpoint, and replaces an unfinished one.
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self> {
        let path = dir.join(names::CHECKPOINT_NEW);
        let create = || {
            match disk.remove_file(&path) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
            disk.open(&path, Access::CreateNew)
        };
        Ok(Self {
            file: create().map_err(|e| Error::io("create", &path, &e))?,
            steps: AlignedWriter::new(length_u64(HEAD_BYTES)),
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            buffer: Vec::with_capacity(WRITE_BYTES + CHUNK_SIZE),
            buffer_at: length_u64(HEAD_BYTES),
            chunk_at: 0,
            table: Table::default(),
        })
    }

    fn path(&self) -> PathBuf {
        self.dir.join(names::CHECKPOINT_NEW)
    }

    /// Begins a section. The following bytes belong to it.
    pub(crate) fn begin(&mut self, kind: SectionKind, shape: [u64; 3]) {
        debug_assert_eq!(self.chunk_at, self.buffer.len(), "the last chunk was not ended");
        let at = self.buffer_at + length_u64(self.buffer.len());
        let padding = usize::try_from(align_up(at, ALIGN) - at).expect("fewer than 64 bytes");
        self.buffer.resize(self.buffer.len() + padding, 0);
        self.chunk_at = self.buffer.len();
        let offset = align_up(at, ALIGN);
        self.table.sections.push(Section { kind, offset, length: 0, shape, chunks: Chunks::default() });
    }

    /// Appends bytes to the section, in chunks of 64 KiB.
    pub(crate) fn put(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let free = CHUNK_SIZE - (self.buffer.len() - self.chunk_at);
            let (part, rest) = bytes.split_at(free.min(bytes.len()));
            self.buffer.extend_from_slice(part);
            bytes = rest;
            if self.buffer.len() - self.chunk_at == CHUNK_SIZE {
                self.end_chunk()?;
            }
        }
        Ok(())
    }

    /// Writes a whole section of tuples of 64-bit words.
    pub(crate) fn tuples<const N: usize>(
        &mut self,
        kind: SectionKind,
        tuples: impl Iterator<Item = [u64; N]>,
    ) -> Result<()> {
        self.begin(kind, [0; 3]);
        for tuple in tuples {
            self.put(tuple.map(u64::to_le_bytes).as_flattened())?;
        }
        self.end_chunk()
    }

    /// Ends the current chunk, if there is one.
    pub(crate) fn end_chunk(&mut self) -> Result<()> {
        let chunk = &self.buffer[self.chunk_at..];
        if !chunk.is_empty() {
            let length = u32::try_from(chunk.len()).expect("a chunk is short");
            let sum = checksum::plain(chunk);
            if let Some(section) = self.table.sections.last_mut() {
                section.length += u64::from(length);
                section.chunks.push(length, sum);
            }
        }
        self.chunk_at = self.buffer.len();
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    /// Appends a chunk that `fill` writes.
    pub(crate) fn chunk(&mut self, fill: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        fill(&mut self.buffer);
        self.end_chunk()
    }

    fn flush(&mut self) -> Result<()> {
        let written = self.steps.append(&*self.file, &self.buffer);
        written.map_err(|e| Error::io("write to", &self.path(), &e))?;
        self.buffer_at += length_u64(self.buffer.len());
        self.buffer.clear();
        self.chunk_at = 0;
        Ok(())
    }

    /// Writes the table and the head, and makes the file durable. Returns its length.
    pub(crate) fn finish(&mut self, head: Head) -> Result<u64> {
        self.flush()?;
        let (head, table) = Head { table_at: self.buffer_at, ..head }.seal(&self.table);
        let mut write = || {
            self.steps.flush(&*self.file)?;
            self.file.write_all_at(&table, head.table_at)?;
            self.file.write_all_at(&head.encode(), 0)?;
            self.file.sync_whole()
        };
        write().map_err(|e| Error::io("write to", &self.path(), &e))?;
        Ok(head.length)
    }

    /// Gives the file its final name, durably.
    pub(crate) fn name(self, head: &Head) -> Result<PathBuf> {
        let path = self.dir.join(names::checkpoint(head.id));
        self.disk.rename(&self.path(), &path).map_err(|e| Error::io("name", &path, &e))?;
        if !planted(Bug::NoDirectorySync) {
            uninterrupted(|| self.disk.sync_dir(&self.dir))
                .map_err(|e| Error::io("sync the directory", &self.dir, &e))?;
        }
        Ok(path)
    }
}

/// Removes an unfinished checkpoint. If this fails, the next open for writing does it.
pub(crate) fn discard_unfinished(disk: &dyn Disk, dir: &Path) {
    drop(disk.remove_file(&dir.join(names::CHECKPOINT_NEW)));
}
