//! Stores a run in a checkpoint, and maps it back.
//!
//! The entry pointers, the offsets of the blocks and the coded keys follow each other as they are in memory.
//! The loader computes the separators.
//!
//! Invariant: the loader maps nothing outside the run.

use std::sync::Arc;

use super::front_coding::{BLOCK, CodedKeys};
use super::separators::Separators;
use super::sorted_run::Run;
use crate::env::{Helpers, Scratch};
use crate::format::bytes::length_u64;
use crate::log::checkpoint::reader::Checkpoint;

/// The number of bytes that are written at a time.
const STEP_BYTES: usize = 32 << 10;
const STEP_WORDS: usize = STEP_BYTES / 8;

impl Run {
    /// Whether mapping a new checkpoint would free much memory, or an older checkpoint. Runs beyond the
    /// memory limit stay where they are, because relocations would turn their maps into memory.
    pub(crate) fn is_worth_mapping(&self, scratch: &Scratch) -> bool {
        let bytes = 8 * length_u64(self.len());
        let is_mapped = self.pointers.is_copy_on_write();
        scratch.counts(bytes)
            && (self.pointers.heap_bytes() > 0 || is_mapped && scratch.has_memory_for(bytes))
    }

    /// Whether both runs have the same keys and entry pointers.
    pub(crate) fn has_records_of(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self.keys.bytes() == other.keys.bytes()
            && (0..self.len()).all(|record| self.pointer(record) == other.pointer(record))
    }

    /// Passes the bytes of the run to `out`, in pieces.
    pub(crate) fn write<E>(&self, mut out: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut words = Vec::with_capacity(STEP_WORDS);
        for first in (0..self.len()).step_by(STEP_WORDS) {
            let records = first..self.len().min(first + STEP_WORDS);
            words.clear();
            words.extend(records.map(|record| self.pointer(record).0.to_le_bytes()));
            out(words.as_flattened())?;
        }
        for starts in self.keys.starts.chunks(STEP_WORDS) {
            words.clear();
            words.extend(starts.iter().map(|start| start.to_le_bytes()));
            out(words.as_flattened())?;
        }
        self.keys.bytes().chunks(STEP_BYTES).try_for_each(out)
    }

    /// Maps the run in a section, which the caller must verify. Returns `None` if the section is too short for its records.
    pub(crate) fn of_checkpoint(file: &Arc<Checkpoint>, section: usize) -> Option<Self> {
        let mut run = Self::mapped(file, section)?;
        run.separators = Separators::new(&run.keys, run.len());
        Some(run)
    }

    /// Verifies and maps the run in a section; `None` if it is damaged.
    pub(crate) fn verified(file: &Arc<Checkpoint>, section: usize) -> Option<Self> {
        file.verified(section, Helpers::default())?;
        Self::of_checkpoint(file, section)
    }

    /// Maps the arrays of a run, and reads none of them. The result has no separators.
    pub(super) fn mapped(file: &Arc<Checkpoint>, section: usize) -> Option<Self> {
        let listed = file.section(section);
        let records = usize::try_from(listed.shape[0]).ok()?;
        let blocks = records.div_ceil(BLOCK);
        let key_words = usize::try_from(listed.length / 8).ok()?.checked_sub(records)?.checked_sub(blocks)?;
        let keys = CodedKeys {
            starts: file.words(section, 8 * length_u64(records), blocks)?,
            words: file.words(section, 8 * length_u64(records + blocks), key_words)?,
        };
        let saved_in = Some(file.layer_of(section).header.id);
        Some(Self { keys, pointers: file.words(section, 0, records)?, saved_in, ..Self::default() })
    }
}
