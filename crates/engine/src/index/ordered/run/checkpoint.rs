//! Stores a run in a checkpoint, and maps it back. The arrays are stored as they are in memory.
//!
//! Each array begins at a multiple of [`ALIGN`] bytes from the start of the run, in this order: key words,
//! entry pointers, fences, blocks, samples, arena, prefix. Words are little-endian. A block is one word, with
//! the offset of its fence in the lowest bits. Key words and entry pointers stay in the file and are mapped.
//! The rest, less than a byte for each record, is read into memory.
//!
//! Invariant: [`RunLayout`] locates every array, and the loader reads no array outside the run. The loader
//! also checks the arrays against each other, so a run from a file cannot point outside itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::sorted_run::{BLOCK, Block, Run};
use crate::env::Scratch;
use crate::format::align_up;
use crate::format::bytes::length_u64;
use crate::log::checkpoint::reader::CheckpointFile;

/// Arrays begin on a cache line.
const ALIGN: u64 = ALIGN_BYTES as u64;
const ALIGN_BYTES: usize = 64;
/// The number of words that are written at a time.
const WORDS_AT_ONCE: usize = 4096;
/// The smallest sector of a disk.
const SECTOR_BYTES: usize = 512;

/// The lengths of the arrays of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunLayout {
    pub(crate) records: u64,
    pub(crate) arena_bytes: u64,
    pub(crate) prefix_bytes: u64,
}

/// The offsets of the arrays from the start of the run.
struct Offsets {
    pointers: u64,
    fences: u64,
    blocks: u64,
    samples: u64,
    arena: u64,
    prefix: u64,
    end: u64,
}

impl RunLayout {
    fn blocks(self) -> u64 {
        self.records.div_ceil(BLOCK as u64)
    }

    fn offsets(self) -> Offsets {
        let after = |start: u64, bytes: u64| align_up(start + bytes, ALIGN);
        let pointers = after(0, 8 * self.records);
        let fences = after(pointers, 8 * self.records);
        let blocks = after(fences, 8 * self.blocks());
        let samples = after(blocks, 8 * self.blocks());
        let arena = after(samples, 8 * self.blocks().div_ceil(BLOCK as u64));
        let prefix = after(arena, self.arena_bytes);
        Offsets { pointers, fences, blocks, samples, arena, prefix, end: after(prefix, self.prefix_bytes) }
    }

    /// The size of the whole run, a multiple of 64. Returns `None` if the lengths are impossible.
    pub(crate) fn bytes(self) -> Option<u64> {
        let is_possible =
            self.records <= 1 << 40 && self.arena_bytes <= 1 << 32 && self.prefix_bytes <= 1 << 16;
        is_possible.then(|| self.offsets().end)
    }

    /// Whether a sector among the entry pointers of a run is zero. Earlier releases could give it a valid checksum.
    pub(crate) fn has_zeroed_sector(self, run: &[u8]) -> bool {
        let start = self.offsets().pointers;
        let word = |offset| run.get(usize::try_from(offset).ok()?..)?.first_chunk();
        (start..start + 8 * self.records).step_by(SECTOR_BYTES).any(|offset| word(offset) == Some(&[0; 8]))
    }

    /// The offset from which the run is read into memory. The bytes before it are mapped.
    pub(crate) fn read_from(self) -> u64 {
        self.offsets().fences
    }
}

impl Run {
    pub(crate) fn layout(&self) -> RunLayout {
        RunLayout {
            records: length_u64(self.len()),
            arena_bytes: length_u64(self.arena.len()),
            prefix_bytes: length_u64(self.prefix.len()),
        }
    }

    /// Whether mapping a new checkpoint would free much memory, or an older checkpoint. Runs beyond the
    /// memory limit stay where they are, because relocations would turn their maps into memory.
    pub(crate) fn is_worth_mapping(&self, scratch: &Scratch) -> bool {
        let bytes = 8 * length_u64(self.len());
        let is_mapped = self.pointers.is_copy_on_write();
        scratch.counts(bytes)
            && (self.pointers.heap_bytes() > 0 || is_mapped && scratch.has_memory_for(bytes))
    }

    /// Whether both runs have the same key words and entry pointers.
    pub(crate) fn has_records_of(&self, other: &Self) -> bool {
        *self.key_words == *other.key_words
            && (0..self.len()).all(|record| self.pointer(record) == other.pointer(record))
    }

    /// Passes the bytes of the run to `out`, in chunks.
    pub(crate) fn write<E>(&self, mut out: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut done = 0;
        words(self.key_words.iter().copied(), &mut done, &mut out)?;
        words(self.pointers.iter().map(|pointer| pointer.load(Ordering::Acquire)), &mut done, &mut out)?;
        words(self.fences.iter().copied(), &mut done, &mut out)?;
        words(self.blocks.iter().map(|block| block.word()), &mut done, &mut out)?;
        words(self.samples.iter().copied(), &mut done, &mut out)?;
        for bytes in [&self.arena, &self.prefix] {
            done += length_u64(bytes.len());
            out(bytes)?;
            pad(&mut done, &mut out)?;
        }
        Ok(())
    }

    /// Loads the run in a section. `rest` has its bytes from [`RunLayout::read_from`] on. Returns `None` if the
    /// arrays are inconsistent.
    pub(crate) fn of_checkpoint(
        layout: RunLayout,
        file: &Arc<CheckpointFile>,
        section: usize,
        rest: &[u8],
    ) -> Option<Self> {
        let records = usize::try_from(layout.records).ok()?;
        let offsets = layout.offsets();
        let part = |from: u64, bytes: u64| {
            let from = usize::try_from(from.checked_sub(offsets.fences)?).ok()?;
            rest.get(from..)?.get(..usize::try_from(bytes).ok()?)
        };
        let words = |from, count: u64| {
            Some(part(from, 8 * count)?.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)))
        };
        let run = Self {
            key_words: file.words(section, 0, records)?,
            pointers: file.words(section, offsets.pointers, records)?,
            fences: words(offsets.fences, layout.blocks())?.collect(),
            blocks: words(offsets.blocks, layout.blocks())?.map(Block::of_word).collect(),
            samples: words(offsets.samples, layout.blocks().div_ceil(BLOCK as u64))?.collect(),
            arena: part(offsets.arena, layout.arena_bytes)?.into(),
            prefix: part(offsets.prefix, layout.prefix_bytes)?.into(),
            cutoff_view: None,
            is_permanent: false,
        };
        let arena = run.arena.len();
        let holds = |block: &Block| {
            let fence = usize::from(block.fence_len);
            let end = usize::try_from(block.fence_at).ok().and_then(|at| at.checked_add(fence));
            block.block_prefix_len() <= fence && end.is_some_and(|end| end <= arena)
        };
        run.blocks.iter().all(holds).then_some(run)
    }
}

/// Writes an array of words, followed by padding.
fn words<E>(
    mut words: impl Iterator<Item = u64>,
    done: &mut u64,
    out: &mut impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut buffer = Vec::with_capacity(8 * WORDS_AT_ONCE);
    loop {
        buffer.clear();
        buffer.extend(words.by_ref().take(WORDS_AT_ONCE).flat_map(u64::to_le_bytes));
        if buffer.is_empty() {
            return pad(done, out);
        }
        *done += length_u64(buffer.len());
        out(&buffer)?;
    }
}

/// Writes zeros up to the next multiple of [`ALIGN`].
fn pad<E>(done: &mut u64, out: &mut impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
    let zeros = align_up(*done, ALIGN) - *done;
    *done += zeros;
    out(&[0; ALIGN_BYTES][..usize::try_from(zeros).expect("fewer than 64")])
}
