//! Maps one file of a checkpoint, a *layer*, and verifies its chunks. A checkpoint has one layer, unless it is a delta.
//!
//! [`Layer::open`] verifies only the header and the table. The table has no offsets of chunks. So the layer groups the
//! chunks of a section into *spans*, keeps the offset of each span, and adds up the lengths within a span.
//!
//! The file is mapped twice. The read-only map serves all checksums and most reads. The *private* map is copy
//! on write, so that an index can change its words in place without a change of the file.
//!
//! Invariant: a layer remembers no verification, because the file may go bad under its map.

use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::env::{Access, Disk, EXTENT_BYTES, File, Helpers, Preload, PrivateMap, StoreMap, memory_limit};
use crate::error::{Error, Result};
use crate::format::bytes::{is_zero, length_u64};
use crate::format::checkpoint::{Chunk, HEADER_BYTES, Header, Section, Table};
use crate::format::checksum;
use crate::planted::{Bug, planted};

/// The longest table that is read. It suffices for a checkpoint of ten thousand million keys.
const TABLE_BYTES_MAX: u64 = 1 << 30;
/// A checkpoint is read into huge pages if it takes at most one part in this many of the memory.
const MEMORY_DIVISOR: u64 = 8;
/// The number of chunks in a span.
const SPAN_CHUNKS: usize = 32;
/// A whole section is read and verified in steps of this length.
const STEP_BYTES: u64 = 2 * EXTENT_BYTES;

/// A file whose header and table are valid.
#[derive(Debug)]
pub(crate) struct Layer {
    pub(crate) path: PathBuf,
    pub(crate) header: Header,
    pub(crate) table: Table,
    pub(super) map: StoreMap,
    pub(super) private: PrivateMap,
    /// Decides when reads have missed the page cache so often that a whole extent is worth loading.
    preload: Preload,
    /// `spans[section][span]` is the offset of that span in its section.
    spans: Vec<Box<[u64]>>,
}

fn total_length(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(Chunk::length).sum()
}

fn span_offsets(section: &Section) -> Box<[u64]> {
    let mut end = 0;
    let offset_of = |span| {
        let offset = end;
        end += total_length(span);
        offset
    };
    section.chunks.chunks(SPAN_CHUNKS).map(offset_of).collect()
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

impl Layer {
    /// Returns `None` if the file is missing or belongs to another store, or if its header or table is damaged.
    pub(crate) fn open(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> Result<Option<Self>> {
        Self::read(disk, path, store_id).map_err(|e| Error::io("read", path, &e))
    }

    fn read(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> std::io::Result<Option<Self>> {
        let Some((header, file)) = read_header(disk, path, store_id)? else { return Ok(None) };
        let map = file.map_for_store(header.length)?;
        let private = file.map_private(header.length)?;
        // Lookups read single pages, so read-ahead is turned off. Longer reads request their bytes with `fetch`.
        map.advise_random();
        let table_length = header.length - header.table_at;
        map.fetch(header.table_at, table_length);
        let Some(table) = header.table(&map.share(header.table_at, table_length)) else { return Ok(None) };
        let spans = table.sections.iter().map(span_offsets).collect();
        let preload = Preload::new(header.length);
        Ok(Some(Self { path: path.to_owned(), header, table, map, private, preload, spans }))
    }

    /// The chunks of a section from the start of a span on, each with its bytes in the section.
    fn chunks_from(&self, section: usize, span: usize) -> impl Iterator<Item = (&Chunk, Range<u64>)> {
        let chunks = self.table.sections[section].chunks.get(span * SPAN_CHUNKS..).unwrap_or_default();
        let mut end = self.spans[section].get(span).copied().unwrap_or(0);
        chunks.iter().map(move |chunk| {
            let start = end;
            end += chunk.length();
            (chunk, start..end)
        })
    }

    /// The bytes that a chunk takes in its section; `None` if there is no such chunk.
    pub(super) fn locate(&self, section: usize, chunk: usize) -> Option<Range<u64>> {
        let (_, part) = self.chunks_from(section, chunk / SPAN_CHUNKS).nth(chunk % SPAN_CHUNKS)?;
        Some(part)
    }

    /// Asks the disk for a part of a section.
    pub(super) fn fetch(&self, section: usize, part: &Range<u64>) {
        self.map.fetch(self.table.sections[section].offset + part.start, part.end.saturating_sub(part.start));
    }

    /// Counts a read at a memory address, if that lies in the map. If such reads keep missing the page cache, loads the
    /// whole extent (an aligned 2 MiB) around the address.
    pub(super) fn before_cold_read(&self, address: usize) {
        if let Some(mapped_addresses) = self.map.addresses(0..self.header.length)
            && let Some(extent) = self.preload.extent_to_load(mapped_addresses, address)
        {
            self.map.load(extent);
        }
    }

    /// Verifies the chunks that hold a part of a section. Returns the offset in the file of the first damaged one.
    pub(super) fn damage_in(&self, section: usize, part: &Range<u64>) -> Option<u64> {
        let section_offset = self.table.sections[section].offset;
        let span = self.spans[section].partition_point(|offset| *offset <= part.start).saturating_sub(1);
        let chunks = self.chunks_from(section, span).skip_while(|(_, bytes)| bytes.end <= part.start);
        for (chunk, bytes) in chunks.take_while(|(_, bytes)| bytes.start < part.end) {
            let offset = section_offset + bytes.start;
            let sum = self.map.slice(offset, chunk.length()).map(checksum::plain);
            if sum != Some(chunk.sum()) && !planted(Bug::ChunkSumsIgnored) {
                return Some(offset);
            }
        }
        None
    }

    /// Verifies a whole section, which it reads in long requests. The threads of `helpers` share the work. Returns the
    /// offset of the section if it is damaged.
    pub(super) fn damage_in_section(&self, section: usize, helpers: Helpers) -> Option<u64> {
        let Section { offset, length, .. } = self.table.sections[section];
        let step_at = |number| number * STEP_BYTES..length.min((number + 1) * STEP_BYTES);
        let steps = Vec::from_iter((0..length.div_ceil(STEP_BYTES)).map(step_at));
        let is_intact = helpers.all(&steps, |step| {
            self.load(offset + step.start, step.end - step.start);
            self.damage_in(section, step).is_none()
        });
        (!is_intact).then_some(offset)
    }

    /// Reads a long part of the file from the disk.
    fn load(&self, offset: u64, length: u64) {
        let uses_huge_pages = length >= EXTENT_BYTES && self.header.length <= memory_limit() / MEMORY_DIVISOR;
        if !uses_huge_pages {
            self.map.fetch(offset, length);
            return;
        }
        // This maps whole extents. Page faults would map the part in much smaller steps.
        for extent in offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES) {
            let start = extent * EXTENT_BYTES;
            let end = self.header.length.min(start + EXTENT_BYTES);
            self.map.load(start..end);
        }
    }

    /// The offset of the first damaged chunk, or of the first non-zero byte between sections.
    pub(crate) fn first_fault(&self) -> Option<u64> {
        // Before each section and before the table lies padding, which may be empty.
        let mut padding_start = length_u64(HEADER_BYTES);
        for (number, section) in self.table.sections.iter().enumerate() {
            if !self.map.slice(padding_start, section.offset - padding_start).is_some_and(is_zero) {
                return Some(padding_start);
            }
            if let Some(section_offset) = self.damage_in_section(number, Helpers::default()) {
                return self.damage_in(number, &(0..section.length)).or(Some(section_offset));
            }
            padding_start = section.offset + section.length;
        }
        let last_padding_length = self.header.table_at.checked_sub(padding_start);
        let last_padding = last_padding_length.and_then(|length| self.map.slice(padding_start, length));
        if last_padding.is_some_and(is_zero) { None } else { Some(padding_start) }
    }
}
