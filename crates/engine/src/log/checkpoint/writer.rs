//! Writes the file of a checkpoint, for `maintenance/checkpoint.rs`.
//!
//! The file has a header, sections with the parts of the indexes, and a table that lists the sections. Each
//! section is cut into chunks, and the table has the length and the checksum of each chunk. The steps are:
//!
//! 1. [`CheckpointWriter::new`] creates the file under a temporary name.
//! 2. For each section, the caller calls `begin`, appends bytes with `put` or `chunk`, and ends the last
//!    chunk.
//! 3. [`CheckpointWriter::finish`] writes the table and then the header, and syncs the file.
//! 4. [`CheckpointWriter::name`] renames the file.
//!
//! Invariant: the file gets its final name only when it is completely durable. If step 2 or 3 fails, the
//! caller removes the file with [`discard_unfinished`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::page_sums::PAGE;
use crate::env::{Access, Disk, File, uninterrupted};
use crate::error::{Error, Result};
use crate::format::bytes::length_u64;
use crate::format::checkpoint::{ALIGN, Chunks, HEADER_BYTES, Header, Section, SectionKind, Table};
use crate::format::{align_up, checksum, names};
use crate::log::aligned_writer::AlignedWriter;
use crate::planted::{Bug, planted};

/// A checkpoint that is being written.
#[derive(Debug)]
pub(crate) struct CheckpointWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file: Box<dyn File>,
    /// Appends the finished chunks to `file`, and may hold some back until its flush.
    appender: AlignedWriter,
    /// The bytes of the current chunk.
    open_chunk: Vec<u8>,
    /// The writer adds the sections to the table. The caller adds the segments that the checkpoint covers.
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
            appender: AlignedWriter::buffered(length_u64(HEADER_BYTES)),
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            open_chunk: Vec::new(),
            table: Table::default(),
        })
    }

    fn temporary_path(&self) -> PathBuf {
        self.dir.join(names::CHECKPOINT_NEW)
    }

    /// Begins a section at the next aligned offset. The following bytes belong to this section.
    ///
    /// `shape` is stored in the table. For a sorted run, its first number counts the records. The other
    /// numbers are 0.
    pub(crate) fn begin(&mut self, kind: SectionKind, shape: [u64; 3]) -> Result<()> {
        debug_assert!(self.open_chunk.is_empty(), "the last chunk was not ended");
        let offset = align_up(self.appender.end(), ALIGN);
        let padding = usize::try_from(offset - self.appender.end()).expect("fewer than 64 bytes");
        self.table.sections.push(Section { kind, offset, length: 0, shape, chunks: Chunks::default() });
        self.append(&vec![0; padding])
    }

    /// Appends bytes to the section, and ends a chunk with each page of the file, so that a reader can verify a single
    /// page. The last chunk stays open until [`Self::end_chunk`].
    pub(crate) fn put(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let end = self.appender.end() + length_u64(self.open_chunk.len());
            let free_in_page = usize::try_from(PAGE - end % PAGE).expect("a page is short");
            let (part, rest) = bytes.split_at(free_in_page.min(bytes.len()));
            bytes = rest;
            if part.len() < free_in_page {
                self.open_chunk.extend_from_slice(part);
            } else if self.open_chunk.is_empty() {
                self.chunk(part)?;
            } else {
                self.open_chunk.extend_from_slice(part);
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
        self.begin(kind, [0; 3])?;
        for tuple in tuples {
            self.put(tuple.map(u64::to_le_bytes).as_flattened())?;
        }
        self.end_chunk()
    }

    /// Ends the current chunk.
    pub(crate) fn end_chunk(&mut self) -> Result<()> {
        let mut chunk = std::mem::take(&mut self.open_chunk);
        self.chunk(&chunk)?;
        chunk.clear();
        self.open_chunk = chunk;
        Ok(())
    }

    /// Appends one whole chunk, and records its length and checksum in the table. An empty chunk is not recorded.
    pub(crate) fn chunk(&mut self, bytes: &[u8]) -> Result<()> {
        debug_assert!(self.open_chunk.is_empty(), "the last chunk was not ended");
        if !bytes.is_empty()
            && let Some(section) = self.table.sections.last_mut()
        {
            let length = u32::try_from(bytes.len()).expect("a chunk is short");
            section.length += u64::from(length);
            section.chunks.push(length, checksum::plain(bytes));
        }
        self.append(bytes)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let written = self.appender.append(&*self.file, bytes);
        written.map_err(|e| Error::io("write to", &self.temporary_path(), &e))
    }

    /// Writes the table and the header, and makes the file durable. Returns its length.
    pub(crate) fn finish(&mut self, header: Header) -> Result<u64> {
        let header = Header { table_at: self.appender.end(), ..header };
        // This adds the length of the file, and the counts and the checksum of the table.
        let (header, encoded_table) = header.seal(&self.table);
        let mut write = || {
            self.appender.flush(&*self.file)?;
            self.file.write_all_at(&encoded_table, header.table_at)?;
            self.file.write_all_at(&header.encode(), 0)?;
            self.file.sync_whole()
        };
        write().map_err(|e| Error::io("write to", &self.temporary_path(), &e))?;
        Ok(header.length)
    }

    /// Gives the file its final name, durably.
    pub(crate) fn name(self, header: &Header) -> Result<PathBuf> {
        let path = self.dir.join(names::checkpoint(header.id));
        self.disk.rename(&self.temporary_path(), &path).map_err(|e| Error::io("name", &path, &e))?;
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
