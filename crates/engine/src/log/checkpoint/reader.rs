//! Finds and reads checkpoints.
//!
//! Invariant: no byte of a chunk is returned before the chunk has been verified since the store was opened.
//! Readers of the private map verify the whole file first, or compare what they read with the original.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::{Access, Disk, EXTENT_BYTES, File, Helpers, PrivateMap, StoreMap, extents, memory_limit};
use crate::error::{Error, Result};
use crate::format::bytes::{is_zero, length_u64, u32_at};
use crate::format::checkpoint::{HEAD_BYTES, Head, Section, SectionKind, Table};
use crate::format::{checksum, names};
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};

/// The longest table that is read. It suffices for a checkpoint of ten thousand million keys.
const TABLE_MAX: u64 = 1 << 30;
/// A checkpoint is loaded before it is verified if it takes at most one part in this many of the memory.
const LOADED_SHARE: u64 = 8;

/// A checkpoint whose head and table are valid.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    pub(crate) path: PathBuf,
    pub(crate) head: Head,
    pub(crate) table: Table,
    /// The map for reading. Verified bytes are the mapped ones.
    map: StoreMap,
    private: PrivateMap,
    /// One bit per chunk of each section: whether it was verified.
    verified: Vec<Box<[AtomicU64]>>,
}

/// The checkpoints in a directory with their ids, newest first.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<(SegmentId, PathBuf)>> {
    let names = disk.list(dir).map_err(|e| Error::io("list", dir, &e))?;
    let mut found: Vec<(SegmentId, PathBuf)> = names
        .into_iter()
        .filter_map(|name| names::parse_checkpoint(name.to_str()?).map(|id| (id, dir.join(name))))
        .collect();
    found.sort_unstable_by(|(one, _), (other, _)| other.cmp(one));
    Ok(found)
}

/// Reads the head of a file, if it is a valid checkpoint of this store. Also returns the open file.
fn read_head(
    disk: &dyn Disk,
    path: &Path,
    store_id: [u8; 16],
) -> std::io::Result<Option<(Head, Box<dyn File>)>> {
    let file = match disk.open(path, Access::Read) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = [0; HEAD_BYTES];
    if file.read_full_at(&mut bytes, 0)? < HEAD_BYTES {
        return Ok(None);
    }
    let Some(head) = Head::decode(&bytes).filter(|head| head.store_id == store_id) else { return Ok(None) };
    let is_that_long = file.length()? == head.length && head.length - head.table_at <= TABLE_MAX;
    Ok(is_that_long.then_some((head, file)))
}

/// Damage in the checkpoints of a directory: file, offset and description. No data is lost, because the log
/// has everything.
pub(crate) fn faults(
    disk: &dyn Disk,
    dir: &Path,
    store_id: [u8; 16],
) -> Result<Vec<(PathBuf, u64, &'static str)>> {
    const SECTION: &str =
        "a part of this checkpoint of the indexes fails its checksum; the next open reads the log instead";
    const HEAD: &str =
        "this checkpoint of the indexes is incomplete or damaged; the next open reads the log instead";
    let mut faults = Vec::new();
    for (_, path) in list(disk, dir)? {
        let fault = match CheckpointFile::open(disk, &path, store_id)? {
            Some(file) => file.first_fault().map(|at| (at, SECTION)),
            // The checkpoint was replaced since the directory was listed.
            None if disk.kind(&path).map_err(|e| Error::io("inspect", &path, &e))?.is_none() => None,
            None => Some((0, HEAD)),
        };
        faults.extend(fault.map(|(at, what)| (path, at, what)));
    }
    Ok(faults)
}

impl CheckpointFile {
    /// Opens a checkpoint; `None` if its head or table is damaged.
    pub(crate) fn open(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> Result<Option<Self>> {
        let open = || {
            let Some((head, file)) = read_head(disk, path, store_id)? else { return Ok(None) };
            let length = usize::try_from(head.length - head.table_at).map_err(std::io::Error::other)?;
            let mut bytes = vec![0; length];
            if file.read_full_at(&mut bytes, head.table_at)? < length {
                return Ok(None);
            }
            let Some(table) = head.table(&bytes) else { return Ok(None) };
            let (map, private) = (file.map_for_store(head.length)?, file.map_private(head.length)?);
            Ok(Some((head, table, map, private)))
        };
        let opened = open().map_err(|e| Error::io("read", path, &e))?;
        Ok(opened.map(|(head, table, map, private)| {
            let words = |section: &Section| section.chunks.len().div_ceil(64);
            let bits = |section| (0..words(section)).map(|_| AtomicU64::new(0)).collect();
            let verified = table.sections.iter().map(bits).collect();
            Self { path: path.to_owned(), head, table, map, private, verified }
        }))
    }

    /// A copy-on-write map, in which windows and addresses are changed. Only verified chunks may be read
    /// there.
    pub(crate) fn private(&self) -> &PrivateMap {
        &self.private
    }

    /// The numbers of all sections of a kind, in order.
    pub(crate) fn of_kind(&self, kind: SectionKind) -> impl Iterator<Item = usize> {
        (0..self.table.sections.len()).filter(move |section| self.table.sections[*section].kind == kind)
    }

    /// Chunk `chunk` of a section, at `offset`; `None` if it is damaged.
    fn chunk_at(&self, section: usize, chunk: usize, offset: u64) -> Option<&[u8]> {
        let known = self.table.sections.get(section)?.chunks.get(chunk)?;
        let bytes = self.map.slice(offset, u64::from(known.length))?;
        let word = self.verified[section].get(chunk / 64)?;
        let bit = 1 << (chunk % 64);
        // Relaxed: the bit protects no other memory, because the verified bytes never change.
        if word.load(Ordering::Relaxed) & bit == 0 {
            if checksum::plain(bytes) != known.sum && !planted(Bug::ChunkSumsIgnored) {
                return None;
            }
            word.fetch_or(bit, Ordering::Relaxed);
        }
        Some(bytes)
    }

    /// The bytes of a section from `start`, which may be inside a chunk; `None` if a chunk is damaged.
    pub(crate) fn bytes(&self, section: usize, start: u64) -> Option<&[u8]> {
        let Section { offset, length, chunks, .. } = self.table.sections.get(section)?;
        let mut at = 0;
        for (number, chunk) in chunks.iter().enumerate() {
            if at + u64::from(chunk.length) > start {
                self.chunk_at(section, number, offset + at)?;
            }
            at += u64::from(chunk.length);
        }
        self.map.slice(offset + start, length.checked_sub(start)?)
    }

    /// The words of a section in pairs; `None` if it is damaged or has an odd number of words.
    pub(crate) fn pairs(&self, section: usize) -> Option<Vec<[u64; 2]>> {
        let bytes = self.bytes(section, 0)?;
        let (pairs, rest) = bytes.as_chunks::<16>();
        let word = |bytes: &[u8]| bytes.try_into().map(u64::from_le_bytes).unwrap_or_default();
        rest.is_empty().then(|| pairs.iter().map(|pair| [word(&pair[..8]), word(&pair[8..])]).collect())
    }

    /// The 32-bit words of a section.
    pub(crate) fn halves(&self, section: usize) -> Option<Vec<u32>> {
        let bytes = self.bytes(section, 0)?;
        bytes.len().is_multiple_of(4).then(|| bytes.chunks_exact(4).map(|half| u32_at(half, 0)).collect())
    }

    /// Whether the whole file is valid.
    pub(crate) fn holds(&self, helpers: Helpers) -> bool {
        if self.head.length <= memory_limit() / LOADED_SHARE {
            // Page faults would read and map it in much smaller steps.
            helpers.each(&Vec::from_iter(extents(self.head.length)), |extent| self.map.load(extent.clone()));
        }
        let place = |section| self.offsets(section).enumerate().map(move |(chunk, at)| (section, chunk, at));
        // The first section, the hash index, is read again next. So it comes last, and stays in the cache.
        let chunks: Vec<_> = (0..self.table.sections.len()).rev().flat_map(place).collect();
        let parts = chunks.chunk_by(|(.., at), (.., next)| at / EXTENT_BYTES == next / EXTENT_BYTES);
        let holds = |&(section, chunk, at): &(usize, usize, u64)| self.chunk_at(section, chunk, at).is_some();
        helpers.all(&Vec::from_iter(parts), |part| part.iter().all(holds)) && self.first_fault().is_none()
    }

    /// The offsets of the chunks of a section.
    fn offsets(&self, section: usize) -> impl Iterator<Item = u64> {
        let Section { offset, chunks, .. } = &self.table.sections[section];
        chunks.iter().scan(*offset, |at, chunk| Some(std::mem::replace(at, *at + u64::from(chunk.length))))
    }

    /// The offset of the first damaged chunk, or of the first non-zero byte between sections.
    fn first_fault(&self) -> Option<u64> {
        let mut end = length_u64(HEAD_BYTES);
        for (number, section) in self.table.sections.iter().enumerate() {
            if !self.map.slice(end, section.offset - end).is_some_and(is_zero) {
                return Some(end);
            }
            end = section.offset;
            for (chunk, known) in section.chunks.iter().enumerate() {
                if self.chunk_at(number, chunk, end).is_none() {
                    return Some(end);
                }
                end += u64::from(known.length);
            }
        }
        let between = self.head.table_at.checked_sub(end).and_then(|length| self.map.slice(end, length));
        if between.is_some_and(is_zero) { None } else { Some(end) }
    }

    /// The chunks of the first section of this kind, for access by number.
    pub(crate) fn chunks(self: &Arc<Self>, kind: SectionKind) -> Option<Chunks> {
        let section = self.of_kind(kind).next()?;
        Some(Chunks { offsets: self.offsets(section).collect(), section, file: Arc::clone(self) })
    }

    /// The length of the file in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.head.length.max(length_u64(HEAD_BYTES))
    }
}

/// The chunks of a section, which may differ in length.
#[derive(Debug)]
pub(crate) struct Chunks {
    file: Arc<CheckpointFile>,
    section: usize,
    offsets: Vec<u64>,
}

impl Chunks {
    /// The number of chunks.
    pub(crate) fn count(&self) -> u64 {
        length_u64(self.offsets.len())
    }

    /// The chunk with this number; `None` if it is damaged.
    pub(crate) fn get(&self, number: u64) -> Option<&[u8]> {
        let number = usize::try_from(number).ok()?;
        self.file.chunk_at(self.section, number, *self.offsets.get(number)?)
    }
}
