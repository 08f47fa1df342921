//! Finds and reads checkpoints. An open maps its indexes from a checkpoint, and `verify` checks all of them.
//!
//! ```text
//! | header | section | section | ... | table |
//! ```
//!
//! [`format::checkpoint`](crate::format::checkpoint) describes the sections, their chunks and the table.
//! [`CheckpointFile::open`] verifies only the header and the table, and the chunks are verified on use.
//!
//! The table has no offsets of chunks. So this reader groups the chunks of a section into *spans*, keeps the
//! offset of each span, and adds up the lengths within a span.
//!
//! The file is mapped twice. The read-only map serves all checksums and most reads. The *private* map is copy
//! on write, so that an index can change its words in place without a change of the file.
//!
//! | method | returns | verifies |
//! | --- | --- | --- |
//! | `chunk` | one chunk | that chunk |
//! | `bytes`, `tuples`, `halves` | a part of a section, as bytes or numbers | the chunks of that part |
//! | `section` | a whole section | all its chunks, span by span |
//! | `words` | a part of the private map | nothing until the caller asks |
//!
//! Callers name a section by its index in the table, and a chunk by its index in the section.
//!
//! Invariant: a chunk is verified each time that it is returned, because the file may go bad under its map.
//! `words` is the exception: its callers verify their section first, or compare what they read with the
//! original.

use std::cmp::Reverse;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::env::lock::OnceLock;
use crate::env::{
    Access, Disk, EXTENT_BYTES, File, Helpers, Preload, PrivateMap, Slab, StoreMap, Word, memory_limit,
};
use crate::error::{Error, Result};
use crate::format::bytes::{is_zero, length_u64};
use crate::format::checkpoint::{Chunk, HEADER_BYTES, Header, Section, SectionKind, Table};
use crate::format::{checksum, names};
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};

/// The longest table that is read. It suffices for a checkpoint of ten thousand million keys.
const TABLE_BYTES_MAX: u64 = 1 << 30;
/// A checkpoint is read into huge pages if it takes at most one part in this many of the memory.
const MEMORY_DIVISOR: u64 = 8;
/// The chunks of a section are located and read in spans of this many.
const SPAN_CHUNKS: usize = 64;

/// A checkpoint whose header and table are valid.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    pub(crate) path: PathBuf,
    pub(crate) header: Header,
    pub(crate) table: Table,
    /// The read-only map of the file. Checksums are computed over the bytes in this map.
    map: StoreMap,
    /// Decides when reads have missed the page cache so often that a whole extent is worth loading.
    preload: Preload,
    /// A second, copy-on-write map of the file, for [`Self::words`].
    private: PrivateMap,
    /// `spans[section][span]` is the offset of that span in the file.
    spans: Vec<Box<[u64]>>,
    /// The first damage that a read has found.
    pub(crate) damage: Arc<OnceLock<Error>>,
}

fn total_length(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(Chunk::length).sum()
}

/// The offset in the file of each span of a section.
fn span_offsets(section: &Section) -> Box<[u64]> {
    let spans = section.chunks.chunks(SPAN_CHUNKS);
    let mut offsets = Vec::with_capacity(spans.len());
    let mut offset = section.offset;
    for span in spans {
        offsets.push(offset);
        offset += total_length(span);
    }
    offsets.into()
}

/// The checkpoints in a directory with their ids, newest first.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<(SegmentId, PathBuf)>> {
    let mut checkpoints = Vec::new();
    for name in disk.list(dir).map_err(|e| Error::io("list", dir, &e))? {
        if let Some(id) = name.to_str().and_then(names::parse_checkpoint) {
            checkpoints.push((id, dir.join(name)));
        }
    }
    checkpoints.sort_unstable_by_key(|(id, _)| Reverse(*id));
    Ok(checkpoints)
}

/// Reads the header of a file, if it is a valid checkpoint of this store. Also returns the open file.
fn read_header(
    disk: &dyn Disk,
    path: &Path,
    store_id: [u8; 16],
) -> std::io::Result<Option<(Header, Box<dyn File>)>> {
    let file = match disk.open(path, Access::Read) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = [0; HEADER_BYTES];
    if file.read_full_at(&mut bytes, 0)? < HEADER_BYTES {
        return Ok(None);
    }
    let Some(header) = Header::decode(&bytes).filter(|header| header.store_id == store_id) else {
        return Ok(None);
    };
    let table_length = header.length - header.table_at;
    let has_valid_lengths = file.length()? == header.length && table_length <= TABLE_BYTES_MAX;
    Ok(has_valid_lengths.then_some((header, file)))
}

/// Damage in a checkpoint. No data is lost, because the log has everything.
#[derive(Debug)]
pub(crate) struct CheckpointFault {
    pub(crate) file: PathBuf,
    pub(crate) offset: u64,
    pub(crate) what: &'static str,
}

/// The first damage in each checkpoint of a directory.
pub(crate) fn faults(disk: &dyn Disk, dir: &Path, store_id: [u8; 16]) -> Result<Vec<CheckpointFault>> {
    const BAD_SECTION: &str =
        "a part of this checkpoint of the indexes fails its checksum; the next open reads the log instead";
    const BAD_HEADER: &str =
        "this checkpoint of the indexes is incomplete or damaged; the next open reads the log instead";
    let mut faults = Vec::new();
    for (_, path) in list(disk, dir)? {
        let fault = match CheckpointFile::open(disk, &path, store_id)? {
            Some(file) => file.first_fault().map(|at| (at, BAD_SECTION)),
            // The checkpoint was replaced since the directory was listed.
            None if disk.kind(&path).map_err(|e| Error::io("inspect", &path, &e))?.is_none() => None,
            None => Some((0, BAD_HEADER)),
        };
        if let Some((offset, what)) = fault {
            faults.push(CheckpointFault { file: path, offset, what });
        }
    }
    Ok(faults)
}

impl CheckpointFile {
    /// Opens a checkpoint; `None` if the file is missing or belongs to another store, or if its header or
    /// table is damaged.
    pub(crate) fn open(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> Result<Option<Self>> {
        Self::read(disk, path, store_id).map_err(|e| Error::io("read", path, &e))
    }

    fn read(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> std::io::Result<Option<Self>> {
        let Some((header, file)) = read_header(disk, path, store_id)? else { return Ok(None) };
        let map = file.map_for_store(header.length)?;
        let private = file.map_private(header.length)?;
        // Lookups read single pages, so read-ahead is turned off. Longer reads request their bytes with
        // `fetch`.
        map.advise_random();
        let table_length = header.length - header.table_at;
        map.fetch(header.table_at, table_length);
        let Some(table) = header.table(&map.share(header.table_at, table_length)) else { return Ok(None) };
        let spans = table.sections.iter().map(span_offsets).collect();
        let preload = Preload::new(header.length);
        Ok(Some(Self {
            path: path.to_owned(),
            header,
            table,
            map,
            preload,
            private,
            spans,
            damage: Arc::default(),
        }))
    }

    /// Maps `count` words of 8 bytes, copy on write. They begin at the byte offset `start` of a section. The
    /// words are not verified until [`Slab::is_intact`] is called.
    pub(crate) fn words<T: Word>(
        self: &Arc<Self>,
        section: usize,
        start: u64,
        count: usize,
    ) -> Option<Slab<T>> {
        let file_offset = self.table.sections[section].offset.checked_add(start)?;
        let slab = Slab::in_map(&self.private, file_offset, count)?;
        let file = Arc::clone(self);
        let verify_words = move || file.bytes(section, start..start + 8 * length_u64(count)).is_some();
        Some(slab.verified_by(verify_words))
    }

    /// The numbers of all sections of a kind, in order.
    pub(crate) fn of_kind(&self, kind: SectionKind) -> impl Iterator<Item = usize> {
        (0..self.table.sections.len()).filter(move |section| self.table.sections[*section].kind == kind)
    }

    /// The offset in the file and the length of a chunk; `None` if there is no such chunk.
    fn locate(&self, section: usize, chunk: usize) -> Option<(u64, u64)> {
        let chunks = &self.table.sections.get(section)?.chunks;
        let span = chunk / SPAN_CHUNKS;
        let (row, earlier_in_span) = chunks.get(span * SPAN_CHUNKS..=chunk)?.split_last()?;
        let offset = self.spans[section][span] + total_length(earlier_in_span);
        Some((offset, row.length()))
    }

    /// Asks the disk for a chunk, if it exists.
    pub(crate) fn will_read(&self, section: usize, chunk: usize) {
        if let Some((offset, length)) = self.locate(section, chunk) {
            self.map.fetch(offset, length);
        }
    }

    /// Counts a read at the memory address `address` in the map. If such reads keep missing the page cache,
    /// loads the whole extent (an aligned 2 MiB) around the address.
    pub(crate) fn before_cold_read(&self, address: usize) {
        if let Some(mapped_addresses) = self.map.addresses(0..self.header.length)
            && let Some(extent) = self.preload.extent_to_load(mapped_addresses, address)
        {
            self.map.load(extent);
        }
    }

    /// A chunk of a section; `None` if it is damaged.
    pub(crate) fn chunk(&self, section: usize, chunk: usize) -> Option<Bytes> {
        let (offset, length) = self.locate(section, chunk)?;
        self.map.fetch(offset, length);
        self.verify_chunk(section, chunk).then(|| self.map.share(offset, length))
    }

    /// Whether a chunk exists and matches its checksum. A mismatch is also recorded in `damage`.
    fn verify_chunk(&self, section: usize, chunk: usize) -> bool {
        let Some((offset, length)) = self.locate(section, chunk) else { return false };
        let sum = self.map.slice(offset, length).map(checksum::plain);
        let is_valid =
            sum == Some(self.table.sections[section].chunks[chunk].sum()) || planted(Bug::ChunkSumsIgnored);
        if !is_valid {
            self.note_damage(offset);
        }
        is_valid
    }

    /// Records that the bytes at `offset` are unusable.
    pub(crate) fn note_damage(&self, offset: u64) {
        let text = "a part of this checkpoint of the indexes is damaged; the log replaces it";
        self.damage.get_or_init(|| Error::damaged(&self.path, offset, text));
    }

    /// Whether a whole section is valid. Reads it in long requests. The threads of `helpers` share the spans.
    pub(crate) fn verify(&self, section: usize, helpers: Helpers) -> bool {
        let spans = self.table.sections[section].chunks.chunks(SPAN_CHUNKS).zip(&self.spans[section]);
        let numbered_spans = Vec::from_iter(spans.enumerate());
        helpers.all(&numbered_spans, |(span, (chunks, offset))| {
            self.load_span(**offset, total_length(chunks));
            let first_chunk = span * SPAN_CHUNKS;
            (0..chunks.len()).all(|chunk| self.verify_chunk(section, first_chunk + chunk))
        })
    }

    /// Reads a span from the disk before its chunks are verified.
    fn load_span(&self, offset: u64, length: u64) {
        let uses_huge_pages = length >= EXTENT_BYTES && self.header.length <= memory_limit() / MEMORY_DIVISOR;
        if !uses_huge_pages {
            self.map.fetch(offset, length);
            return;
        }
        // This maps whole extents. Page faults would map the span in much smaller steps.
        for extent in offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES) {
            let start = extent * EXTENT_BYTES;
            let end = self.header.length.min(start + EXTENT_BYTES);
            self.map.load(start..end);
        }
    }

    /// A whole section; `None` if it is damaged.
    pub(crate) fn section(&self, section: usize, helpers: Helpers) -> Option<&[u8]> {
        let Section { offset, length, .. } = self.table.sections[section];
        if self.verify(section, helpers) { self.map.slice(offset, length) } else { None }
    }

    /// Some bytes of a section; `None` if they exceed it, or if one of their chunks is damaged.
    pub(crate) fn bytes(&self, section: usize, part: Range<u64>) -> Option<&[u8]> {
        let Section { offset, length, chunks, .. } = self.table.sections.get(section)?;
        if part.end > *length {
            return None;
        }
        let mut chunk_start = 0;
        for (number, chunk) in chunks.iter().enumerate() {
            let chunk_end = chunk_start + chunk.length();
            if chunk_start < part.end && chunk_end > part.start {
                // The call verifies the chunk. Its bytes are taken from the map below.
                self.chunk(section, number)?;
            }
            chunk_start = chunk_end;
        }
        self.map.slice(offset + part.start, part.end.checked_sub(part.start)?)
    }

    /// Reads the first section of `kind` as tuples of `N` 64-bit words. A missing section counts as empty.
    /// Returns `None` if the section is damaged or ends inside a tuple.
    pub(crate) fn tuples<const N: usize>(&self, kind: SectionKind) -> Option<Vec<[u64; N]>> {
        let Some(section) = self.of_kind(kind).next() else { return Some(Vec::new()) };
        let bytes = self.bytes(section, 0..self.table.sections[section].length)?;
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let (tuples, []) = words.as_chunks::<N>() else { return None };
        Some(tuples.iter().map(|tuple| tuple.map(u64::from_le_bytes)).collect())
    }

    /// Reads the 32-bit words with the indexes `words` from the first section of `kind`. Returns `None` if
    /// they are missing or damaged.
    pub(crate) fn halves(&self, kind: SectionKind, words: &Range<u64>) -> Option<Vec<u32>> {
        let section = self.of_kind(kind).next()?;
        let part = words.start.checked_mul(4)?..words.end.checked_mul(4)?;
        let bytes = self.bytes(section, part)?;
        let (halves, _) = bytes.as_chunks();
        Some(halves.iter().map(|half| u32::from_le_bytes(*half)).collect())
    }

    /// The offset of the first damaged chunk, or of the first non-zero byte between sections.
    pub(crate) fn first_fault(&self) -> Option<u64> {
        // Before each section and before the table lies padding, which may be empty.
        let mut padding_start = length_u64(HEADER_BYTES);
        for (number, section) in self.table.sections.iter().enumerate() {
            if !self.map.slice(padding_start, section.offset - padding_start).is_some_and(is_zero) {
                return Some(padding_start);
            }
            if !self.verify(number, Helpers::default()) {
                let damaged_chunk =
                    (0..section.chunks.len()).find(|chunk| !self.verify_chunk(number, *chunk));
                let location = damaged_chunk.and_then(|chunk| self.locate(number, chunk));
                return Some(location.map_or(padding_start, |(offset, _)| offset));
            }
            padding_start = section.offset + section.length;
        }
        let last_padding_length = self.header.table_at.checked_sub(padding_start);
        let last_padding = last_padding_length.and_then(|length| self.map.slice(padding_start, length));
        if last_padding.is_some_and(is_zero) { None } else { Some(padding_start) }
    }

    pub(crate) fn length(&self) -> u64 {
        self.header.length.max(length_u64(HEADER_BYTES))
    }
}
