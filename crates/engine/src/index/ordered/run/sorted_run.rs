//! The layout of a sorted run: records in flat arrays, divided into blocks of [`BLOCK`].
//!
//! Invariants:
//! - Every key begins with the prefix of its block: the `prefix` of the run, and then the first bytes of the
//!   fence.
//! - The partial key of a record starts after the prefix of its block.
//! - The versions of a key are adjacent, newest first. All but the first have the same-key flag.
//! - The fence of a block, after `prefix`, is at most its first key, and fences never descend. An *exact*
//!   fence is also above all keys of the previous block, or equal to the last of them.
//! - Only the addresses in the entry pointers ever change.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::key_source::{Keys, Missing};
use super::partial_key::Stem;
use super::partial_key::Window;
use super::pointer::{Cell, Mark};
use crate::env::Slab;
use crate::format::address::Address;
use crate::index::version::View;
use crate::planted::{NewerBug, planted};

/// The number of records in a block. The last block of a run may have fewer.
pub(crate) const BLOCK: usize = 64;

/// The metadata of a block; eight bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Block {
    /// Where its fence starts in the arena.
    pub(super) fence_at: u32,
    pub(super) fence_len: u16,
    /// How many leading bytes of the fence belong to the block prefix. The top bit is set if the fence is
    /// inexact.
    pub(super) stem_and_cut: u16,
}

const CUT: u16 = 1 << 15;

impl Block {
    pub(crate) fn new(fence_at: u32, fence_len: u16, stem_len: u16, is_cut: bool) -> Self {
        Self { fence_at, fence_len, stem_and_cut: stem_len | if is_cut { CUT } else { 0 } }
    }

    /// Encodes the block, from the lowest bits: the offset of the fence, its length, and the last field.
    pub(crate) fn word(self) -> u64 {
        u64::from(self.fence_at) | u64::from(self.fence_len) << 32 | u64::from(self.stem_and_cut) << 48
    }

    /// Decodes [`Self::word`].
    pub(super) fn of_word(word: u64) -> Self {
        let [a, b, c, d, e, f, g, h] = word.to_le_bytes();
        Self {
            fence_at: u32::from_le_bytes([a, b, c, d]),
            fence_len: u16::from_le_bytes([e, f]),
            stem_and_cut: u16::from_le_bytes([g, h]),
        }
    }

    #[inline]
    pub(super) fn stem_len(self) -> usize {
        usize::from(self.stem_and_cut & !CUT)
    }

    #[inline]
    pub(super) fn is_cut(self) -> bool {
        self.stem_and_cut & CUT != 0
    }
}

/// An immutable array of records in key order.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) prefix: Box<[u8]>,
    pub(crate) pieces: Slab<u64>,
    pub(crate) cells: Slab<AtomicU64>,
    pub(crate) blocks: Box<[Block]>,
    /// The first eight bytes of each fence, as a key word.
    pub(crate) fences: Box<[u64]>,
    /// Every [`BLOCK`]th of `fences`, from the first.
    pub(crate) samples: Box<[u64]>,
    pub(crate) arena: Box<[u8]>,
    /// The cutoff view of a history run: no view at or after it sees its versions. `None` for a current run.
    pub(crate) hidden_from: Option<View>,
    /// The run comes from a checkpoint in which no key had a deadline, whatever its flags say.
    pub(crate) lasts: bool,
}

impl Run {
    /// Whether it is a history run, which only older views need.
    #[inline]
    pub(crate) fn is_past(&self) -> bool {
        self.hidden_from.is_some()
    }

    /// Whether a view needs this run. Always true without a view.
    #[inline]
    pub(crate) fn is_seen_at(&self, view: Option<&View>) -> bool {
        match (&self.hidden_from, view) {
            (Some(from), Some(view)) => !view.is_at_or_above(from) && !planted(NewerBug::PastNotRead),
            _ => true,
        }
    }

    /// The kind of version that a record holds.
    #[inline]
    pub(crate) fn mark(&self, record: usize) -> Mark {
        match self.cell(record).mark() {
            Mark::Ending if self.lasts => Mark::Value,
            mark => mark,
        }
    }

    /// The addresses of all records.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        (0..self.len()).map(|record| self.cell(record).address())
    }

    /// Declares that no value in the run has a deadline.
    pub(crate) fn without_deadlines(self) -> Self {
        Self { lasts: true, ..self }
    }

    /// The number of records. Each record is one version.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pieces.len()
    }

    /// Bytes of memory held, without the parts in files.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.prefix.len()
            + self.arena.len()
            + self.pieces.heap_bytes()
            + self.cells.heap_bytes()
            + 8 * (self.fences.len() + self.samples.len())
            + size_of::<Block>() * self.blocks.len()
    }

    #[inline]
    pub(super) fn fence(&self, block: usize) -> &[u8] {
        let Block { fence_at, fence_len, .. } = self.blocks[block];
        let at = usize::try_from(fence_at).expect("an offset of 32 bits");
        &self.arena[at..at + usize::from(fence_len)]
    }

    /// The common prefix of the keys of a block, after the prefix of the run.
    #[inline]
    pub(super) fn stem_of_block(&self, block: usize) -> &[u8] {
        &self.fence(block)[..self.blocks[block].stem_len()]
    }

    #[inline]
    pub(crate) fn stem(&self, block: usize) -> Stem<'_> {
        Stem { run: &self.prefix, block: self.stem_of_block(block) }
    }

    /// The records of a block.
    #[inline]
    pub(crate) fn records(&self, block: usize) -> Range<usize> {
        block * BLOCK..((block + 1) * BLOCK).min(self.len())
    }

    #[inline]
    pub(crate) fn cell(&self, record: usize) -> Cell {
        // Pairs with the store of a relocation: a thread that sees the new address also sees its segment.
        Cell::of_bits(self.cells[record].load(Ordering::Acquire))
    }

    #[inline]
    pub(crate) fn window(&self, record: usize) -> Window {
        Window::of_parts(self.pieces[record], self.cell(record).tail())
    }

    /// The records in `within` that have the same key as `record`.
    #[inline]
    pub(crate) fn versions(&self, record: usize, within: &Range<usize>) -> Range<usize> {
        let mut start = record;
        while start > within.start && self.cell(start).same_as_before() {
            start -= 1;
        }
        let mut end = record + 1;
        while end < within.end && self.cell(end).same_as_before() {
            end += 1;
        }
        start..end
    }

    /// Calls `read` with the key of a record.
    ///
    /// If the segment was removed, it reloads the address, because the record may have been relocated. In a
    /// run of the current list, an unchanged address means that the version is dead. If the entry is damaged,
    /// the key comes from the partial key, or from another version.
    ///
    /// # Errors
    ///
    /// If the key is unavailable.
    pub(crate) fn key<R>(
        &self,
        record: usize,
        keys: &impl Keys,
        read: impl FnOnce(&[u8]) -> R,
    ) -> Result<R, Missing> {
        let mut read = Some(read);
        match self.key_at(record, keys, &mut read) {
            Err(Missing::Damaged) => self.key_of_damaged(record, keys, &mut read),
            answer => answer,
        }
    }

    #[inline]
    fn key_at<R>(
        &self,
        record: usize,
        keys: &impl Keys,
        read: &mut Option<impl FnOnce(&[u8]) -> R>,
    ) -> Result<R, Missing> {
        let mut address = self.cell(record).address();
        loop {
            let answer = keys.key(address, |key| read.take().map(|read| read(key)));
            match answer {
                Ok(answer) => return answer.ok_or(Missing::Gone),
                Err(Missing::Damaged) => return Err(Missing::Damaged),
                Err(Missing::Gone) => {}
            }
            let again = self.cell(record).address();
            if again == address {
                return Err(Missing::Gone);
            }
            address = again;
        }
    }

    #[cold]
    fn key_of_damaged<R>(
        &self,
        record: usize,
        keys: &impl Keys,
        read: &mut Option<impl FnOnce(&[u8]) -> R>,
    ) -> Result<R, Missing> {
        let window = self.window(record);
        if window.is_whole() {
            let mut key = Vec::new();
            self.stem(record / BLOCK).write_from(0, &mut key);
            key.extend_from_slice(&window.piece.to_be_bytes()[..window.len()]);
            return read.take().map(|read| read(&key)).ok_or(Missing::Damaged);
        }
        let others = self.versions(record, &(0..self.len())).filter(|other| *other != record);
        let mut answers = others.map(|other| self.key_at(other, keys, read));
        answers.find_map(Result::ok).ok_or(Missing::Damaged)
    }
}
