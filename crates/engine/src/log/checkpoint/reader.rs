//! Finds and reads checkpoints. An open maps its indexes from a checkpoint, and `verify` checks all of them.
//!
//! A [`Checkpoint`] joins the [layers](super::layer) of a delta into one list of sections: all those of the newest
//! layer, and then the inherited sections of each ancestor in turn. Callers name a section by its index in that list,
//! and a chunk by its index in the section.
//!
//! | method | returns | verifies |
//! | --- | --- | --- |
//! | `chunk` | one chunk | that chunk |
//! | `bytes`, `tuples`, `halves` | a part of a section, as bytes or numbers | the chunks of that part |
//! | `verified` | a whole section | all its chunks, in long reads |
//! | `words` | a part of the private map | nothing until the caller asks |
//!
//! Invariant: a chunk is verified each time that it is returned, because the file may go bad under its map.
//! `words` is the exception: its callers verify what they use first, or compare it with the original.

use std::cmp::Reverse;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::layer::Layer;
use crate::env::lock::OnceLock;
use crate::env::{Disk, Helpers, Slab, Word};
use crate::error::{Error, Result};
use crate::format::bytes::length_u64;
use crate::format::checkpoint::{Header, Section, SectionKind};
use crate::format::names;
use crate::numbers::SegmentId;

/// The most layers of a checkpoint. Each layer is at least twice as large as the next one, so no store needs more.
const LAYERS_MAX: usize = 64;

/// A checkpoint whose headers and tables are valid.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// The newest comes first. The last one is the *base*, which has no parent.
    pub(crate) layers: Vec<Layer>,
    /// For each section, the position of its layer, and its number in the table of that layer.
    sections: Vec<(usize, usize)>,
    /// The first damage that a read has found.
    pub(crate) damage: Arc<OnceLock<Error>>,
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

/// Damage in a checkpoint. No data is lost, because the log has everything.
#[derive(Debug)]
pub(crate) struct CheckpointFault {
    pub(crate) file: PathBuf,
    pub(crate) offset: u64,
    pub(crate) what: &'static str,
}

/// The first damage in each checkpoint of a directory.
pub(crate) fn faults(disk: &dyn Disk, dir: &Path, store_id: [u8; 16]) -> Result<Vec<CheckpointFault>> {
    const BAD_SECTION: &str = "a part of this checkpoint of the indexes fails its checksum; calls that need it read the log instead";
    const BAD_HEADER: &str =
        "this checkpoint of the indexes is incomplete or damaged; the next open reads the log instead";
    let mut faults = Vec::new();
    for (_, path) in list(disk, dir)? {
        let fault = match Layer::open(disk, &path, store_id)? {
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

impl Checkpoint {
    /// Opens a checkpoint with its ancestors; `None` if one of their files is missing or belongs to another store, or if
    /// a header or a table is damaged.
    pub(crate) fn open(disk: &dyn Disk, path: &Path, store_id: [u8; 16]) -> Result<Option<Self>> {
        let Some(newest) = Layer::open(disk, path, store_id)? else { return Ok(None) };
        let mut next_parent = newest.header.parent;
        let mut layers = vec![newest];
        while let Some(parent) = next_parent {
            let opened = Layer::open(disk, &path.with_file_name(names::checkpoint(parent.id)), store_id)?;
            let is_next = |layer: &Layer| layer.header.as_parent() == parent && layers.len() < LAYERS_MAX;
            let Some(layer) = opened.filter(is_next) else { return Ok(None) };
            next_parent = layer.header.parent;
            layers.push(layer);
        }
        let mut sections = Vec::new();
        for (position, layer) in layers.iter().enumerate() {
            let numbered = layer.table.sections.iter().enumerate();
            let used = numbered.filter(|(_, section)| position == 0 || section.kind.is_inherited());
            sections.extend(used.map(|(number, _)| (position, number)));
        }
        Ok(Some(Self { layers, sections, damage: Arc::default() }))
    }

    /// The layer that describes the state of the store.
    pub(crate) fn newest(&self) -> &Layer {
        &self.layers[0]
    }

    pub(crate) fn header(&self) -> &Header {
        &self.newest().header
    }

    /// The total length of its files.
    pub(crate) fn length(&self) -> u64 {
        self.layers.iter().map(|layer| layer.header.length).sum()
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.layers.iter().map(|layer| layer.path.clone()).collect()
    }

    /// The layer of a section, and the number of the section there.
    fn place(&self, section: usize) -> (&Layer, usize) {
        let (position, number) = self.sections[section];
        (&self.layers[position], number)
    }

    pub(crate) fn layer_of(&self, section: usize) -> &Layer {
        self.place(section).0
    }

    /// The row of a section in its table.
    pub(crate) fn section(&self, section: usize) -> &Section {
        let (layer, number) = self.place(section);
        &layer.table.sections[number]
    }

    pub(crate) fn sections(&self) -> impl Iterator<Item = &Section> {
        (0..self.sections.len()).map(|section| self.section(section))
    }

    /// The numbers of all sections of a kind, in order.
    pub(crate) fn of_kind(&self, kind: SectionKind) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.sections.len()).filter(move |section| self.section(*section).kind == kind)
    }

    /// Maps `count` words of 8 bytes, copy on write. They begin at the byte offset `start` of a section. The
    /// words are not verified until [`Slab::is_intact`] is called.
    pub(crate) fn words<T: Word>(
        self: &Arc<Self>,
        section: usize,
        start: u64,
        count: usize,
    ) -> Option<Slab<T>> {
        let file_offset = self.section(section).offset.checked_add(start)?;
        let slab = Slab::in_map(&self.layer_of(section).private, file_offset, count)?;
        let checkpoint = Arc::clone(self);
        let verify_words = move || checkpoint.is_intact(section, &(start..start + 8 * length_u64(count)));
        Some(slab.verified_by(verify_words))
    }

    /// Asks the disk for a part of a section.
    pub(crate) fn will_read(&self, section: usize, part: &Range<u64>) {
        let (layer, number) = self.place(section);
        layer.fetch(number, part);
    }

    /// Asks the disk for those of these chunks that exist.
    pub(crate) fn will_read_chunks(&self, section: usize, chunks: Range<usize>) {
        let (layer, number) = self.place(section);
        if let Some(first) = layer.locate(number, chunks.start) {
            let end =
                layer.locate(number, chunks.end).map_or(self.section(section).length, |next| next.start);
            layer.fetch(number, &(first.start..end));
        }
    }

    /// Counts a read at a memory address in a section. If such reads keep missing the page cache, loads more around it.
    pub(crate) fn before_cold_read(&self, section: usize, address: usize) {
        self.layer_of(section).before_cold_read(address);
    }

    /// A chunk of a section; `None` if it is missing or damaged. Its pages are not requested in advance.
    pub(crate) fn chunk(&self, section: usize, chunk: usize) -> Option<Bytes> {
        let (layer, number) = self.place(section);
        let part = layer.locate(number, chunk)?;
        let offset = self.section(section).offset + part.start;
        self.is_intact(section, &part).then(|| layer.map.share(offset, part.end - part.start))
    }

    /// Whether the chunks of a part of a section match their checksums. A mismatch is also recorded in `damage`.
    pub(crate) fn is_intact(&self, section: usize, part: &Range<u64>) -> bool {
        let (layer, number) = self.place(section);
        layer.damage_in(number, part).inspect(|offset| self.note_damage(layer, *offset)).is_none()
    }

    /// Records that the bytes at `offset` of a layer are unusable.
    pub(crate) fn note_damage(&self, layer: &Layer, offset: u64) {
        let text = "a part of this checkpoint of the indexes is damaged; the log replaces it";
        self.damage.get_or_init(|| Error::damaged(&layer.path, offset, text));
    }

    /// A whole section; `None` if it is damaged. The threads of `helpers` share the work.
    pub(crate) fn verified(&self, section: usize, helpers: Helpers) -> Option<&[u8]> {
        let (layer, number) = self.place(section);
        if let Some(offset) = layer.damage_in_section(number, helpers) {
            self.note_damage(layer, offset);
            return None;
        }
        let Section { offset, length, .. } = self.section(section);
        layer.map.slice(*offset, *length)
    }

    /// Some bytes of a section; `None` if they exceed it, or if one of their chunks is damaged.
    fn bytes(&self, section: usize, part: Range<u64>) -> Option<&[u8]> {
        let Section { offset, length, .. } = self.section(section);
        if part.end > *length {
            return None;
        }
        self.will_read(section, &part);
        if !self.is_intact(section, &part) {
            return None;
        }
        self.layer_of(section).map.slice(offset + part.start, part.end.checked_sub(part.start)?)
    }

    /// [`Self::tuples_in`] for the first section of `kind`. A missing section counts as empty.
    pub(crate) fn tuples<const N: usize>(&self, kind: SectionKind) -> Option<Vec<[u64; N]>> {
        self.of_kind(kind).next().map_or(Some(Vec::new()), |section| self.tuples_in(section))
    }

    /// Reads a section as tuples of `N` 64-bit words. Returns `None` if it is damaged or ends inside a tuple.
    pub(crate) fn tuples_in<const N: usize>(&self, section: usize) -> Option<Vec<[u64; N]>> {
        let bytes = self.bytes(section, 0..self.section(section).length)?;
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let (tuples, []) = words.as_chunks::<N>() else { return None };
        Some(tuples.iter().map(|tuple| tuple.map(u64::from_le_bytes)).collect())
    }

    /// Reads the 32-bit words with the indexes `words` from the section of `kind` in the layer with the id `layer`.
    /// Returns `None` if they are missing or damaged.
    pub(crate) fn halves(&self, layer: SegmentId, kind: SectionKind, words: &Range<u64>) -> Option<Vec<u32>> {
        let section = self.of_kind(kind).find(|section| self.layer_of(*section).header.id == layer)?;
        let part = words.start.checked_mul(4)?..words.end.checked_mul(4)?;
        let bytes = self.bytes(section, part)?;
        let (halves, _) = bytes.as_chunks();
        Some(halves.iter().map(|half| u32::from_le_bytes(*half)).collect())
    }
}
