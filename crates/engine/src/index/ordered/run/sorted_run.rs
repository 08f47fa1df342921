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
use super::partial_key::BlockPrefix;
use super::partial_key::PartialKey;
use super::pointer::{EntryPointer, RecordKind};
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
    pub(super) prefix_len_and_flag: u16,
}

const INEXACT: u16 = 1 << 15;

impl Block {
    pub(crate) fn new(fence_at: u32, fence_len: u16, block_prefix_len: u16, is_inexact: bool) -> Self {
        Self {
            fence_at,
            fence_len,
            prefix_len_and_flag: block_prefix_len | if is_inexact { INEXACT } else { 0 },
        }
    }

    /// Encodes the block, from the lowest bits: the offset of the fence, its length, and the last field.
    pub(crate) fn word(self) -> u64 {
        u64::from(self.fence_at) | u64::from(self.fence_len) << 32 | u64::from(self.prefix_len_and_flag) << 48
    }

    /// Decodes [`Self::word`].
    pub(super) fn of_word(word: u64) -> Self {
        let [a, b, c, d, e, f, g, h] = word.to_le_bytes();
        Self {
            fence_at: u32::from_le_bytes([a, b, c, d]),
            fence_len: u16::from_le_bytes([e, f]),
            prefix_len_and_flag: u16::from_le_bytes([g, h]),
        }
    }

    #[inline]
    pub(super) fn block_prefix_len(self) -> usize {
        usize::from(self.prefix_len_and_flag & !INEXACT)
    }

    #[inline]
    pub(super) fn is_inexact(self) -> bool {
        self.prefix_len_and_flag & INEXACT != 0
    }
}

/// An immutable array of records in key order.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) prefix: Box<[u8]>,
    pub(crate) key_words: Slab<u64>,
    pub(crate) pointers: Slab<AtomicU64>,
    pub(crate) blocks: Box<[Block]>,
    /// The first eight bytes of each fence, as a key word.
    pub(crate) fences: Box<[u64]>,
    /// Every [`BLOCK`]th of `fences`, from the first.
    pub(crate) samples: Box<[u64]>,
    pub(crate) arena: Box<[u8]>,
    /// The cutoff view of a history run: no view at or after it sees its versions. `None` for a current run.
    pub(crate) cutoff_view: Option<View>,
    /// The run comes from a checkpoint in which no key had a deadline, whatever its flags say.
    pub(crate) is_permanent: bool,
}

impl Run {
    /// Whether it is a history run, which only older views need.
    #[inline]
    pub(crate) fn is_history(&self) -> bool {
        self.cutoff_view.is_some()
    }

    /// Whether a view needs this run. Always true without a view.
    #[inline]
    pub(crate) fn is_seen_at(&self, view: Option<&View>) -> bool {
        match (&self.cutoff_view, view) {
            (Some(from), Some(view)) => !view.is_at_or_above(from) && !planted(NewerBug::PastNotRead),
            _ => true,
        }
    }

    /// The kind of version that a record holds.
    #[inline]
    pub(crate) fn record_kind(&self, record: usize) -> RecordKind {
        match self.pointer(record).record_kind() {
            RecordKind::Expiring if self.is_permanent => RecordKind::Value,
            record_kind => record_kind,
        }
    }

    /// The addresses of all records.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        (0..self.len()).map(|record| self.pointer(record).address())
    }

    /// See [`Slab::is_intact`].
    #[inline]
    pub(crate) fn is_intact(&self) -> bool {
        self.key_words.is_intact() && self.pointers.is_intact()
    }

    /// Declares that no value in the run has a deadline.
    pub(crate) fn without_deadlines(self) -> Self {
        Self { is_permanent: true, ..self }
    }

    /// The number of records. Each record is one version.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.key_words.len()
    }

    /// Bytes of memory held, without the parts in files.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.prefix.len()
            + self.arena.len()
            + self.key_words.heap_bytes()
            + self.pointers.heap_bytes()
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
    pub(super) fn prefix_of_block(&self, block: usize) -> &[u8] {
        &self.fence(block)[..self.blocks[block].block_prefix_len()]
    }

    #[inline]
    pub(crate) fn block_prefix(&self, block: usize) -> BlockPrefix<'_> {
        BlockPrefix { run: &self.prefix, block: self.prefix_of_block(block) }
    }

    /// The records of a block.
    #[inline]
    pub(crate) fn records(&self, block: usize) -> Range<usize> {
        block * BLOCK..((block + 1) * BLOCK).min(self.len())
    }

    #[inline]
    pub(crate) fn pointer(&self, record: usize) -> EntryPointer {
        // Pairs with the store of a relocation: a thread that sees the new address also sees its segment.
        EntryPointer::of_bits(self.pointers[record].load(Ordering::Acquire))
    }

    #[inline]
    pub(crate) fn partial_key(&self, record: usize) -> PartialKey {
        PartialKey::of_parts(self.key_words[record], self.pointer(record).length_code())
    }

    /// The records in `within` that have the same key as `record`.
    #[inline]
    pub(crate) fn versions(&self, record: usize, within: &Range<usize>) -> Range<usize> {
        let mut start = record;
        while start > within.start && self.pointer(start).same_as_before() {
            start -= 1;
        }
        let mut end = record + 1;
        while end < within.end && self.pointer(end).same_as_before() {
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
        let mut address = self.pointer(record).address();
        loop {
            let answer = keys.key(address, |key| read.take().map(|read| read(key)));
            match answer {
                Ok(answer) => return answer.ok_or(Missing::Gone),
                Err(Missing::Damaged) => return Err(Missing::Damaged),
                Err(Missing::Gone) => {}
            }
            let again = self.pointer(record).address();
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
        let partial_key = self.partial_key(record);
        if partial_key.is_whole() {
            let mut key = Vec::new();
            self.block_prefix(record / BLOCK).write_from(0, &mut key);
            key.extend_from_slice(&partial_key.key_word.to_be_bytes()[..partial_key.len()]);
            return read.take().map(|read| read(&key)).ok_or(Missing::Damaged);
        }
        let others = self.versions(record, &(0..self.len())).filter(|other| *other != record);
        let mut answers = others.map(|other| self.key_at(other, keys, read));
        answers.find_map(Result::ok).ok_or(Missing::Damaged)
    }
}
