//! The low-level writer of a run: opens blocks and appends records, in key order.
//!
//! Invariant: fences and block prefixes follow the rules of [`Run`]. The caller supplies the partial keys.
//! The builder takes them from whole keys, and a merge takes them from other runs.

use super::partial_key::BLOCK_PREFIX_MAX;
use super::partial_key::PartialKey;
use super::pointer::EntryPointer;
use super::sorted_run::{BLOCK, Block, Run};
use crate::env::{Scratch, SpillVec};

/// Offsets in the arena have 32 bits. Beyond 4 GiB, blocks share a fence, and a seek reads the log to choose
/// among them.
const ARENA_MAX: usize = u32::MAX as usize;

/// The position at which a block differs from the previous block, if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Separator {
    /// This many bytes of its first key, after the prefix of the run, sort above all earlier keys. If the key
    /// equals the previous key, this is its whole length.
    Length(usize),
    /// The position is unknown, so the fence is inexact.
    Unknown,
}

/// A run under construction.
#[derive(Debug)]
pub(crate) struct RunWriter {
    prefix: Box<[u8]>,
    key_words: SpillVec,
    pointers: SpillVec,
    blocks: Vec<Block>,
    fences: Vec<u64>,
    arena: Vec<u8>,
    /// The size limit of the arena.
    arena_max: usize,
}

impl RunWriter {
    /// A run of about `records` records whose keys all begin with `prefix`.
    pub(crate) fn new(prefix: Box<[u8]>, records: usize, scratch: &Scratch) -> Self {
        let blocks = records.div_ceil(BLOCK);
        Self {
            prefix,
            key_words: SpillVec::with_capacity(records, scratch),
            pointers: SpillVec::with_capacity(records, scratch),
            blocks: Vec::with_capacity(blocks),
            fences: Vec::with_capacity(blocks),
            arena: Vec::new(),
            arena_max: ARENA_MAX,
        }
    }

    /// The common prefix of all keys of the run.
    pub(crate) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The length of that prefix.
    pub(crate) fn prefix_len(&self) -> usize {
        self.prefix.len()
    }

    /// The longest prefix that the next block may add to the prefix of the run; 0 if the arena is full.
    pub(crate) fn block_prefix_max(&self) -> usize {
        if self.has_space() { BLOCK_PREFIX_MAX } else { 0 }
    }

    fn has_space(&self) -> bool {
        self.arena.len() + BLOCK_PREFIX_MAX <= self.arena_max
    }

    /// Starts a block; call this before every [`BLOCK`] records. `first` is the known part of its first key,
    /// after the prefix of the run. All keys of the block share `block_prefix_len` of those bytes, at most
    /// [`RunWriter::block_prefix_max`].
    pub(crate) fn open_block(&mut self, first: &[u8], block_prefix_len: usize, separator: Separator) {
        let (wanted, is_known) = match separator {
            Separator::Length(length) => (length.max(block_prefix_len), true),
            Separator::Unknown => (block_prefix_len, false),
        };
        let length = wanted.min(BLOCK_PREFIX_MAX);
        let is_inexact = !is_known || length < wanted || !self.has_space();
        let fence = &first[..length];
        let block_prefix = u16::try_from(block_prefix_len).expect("at most BLOCK_PREFIX_MAX");
        if let Some((last, key_word)) = self.blocks.last().zip(self.fences.last()) {
            let last_at = usize::try_from(last.fence_at).expect("an offset of 32 bits");
            let before = &self.arena[last_at..last_at + usize::from(last.fence_len)];
            if is_inexact && (*fence < *before || !self.has_space()) {
                // An inexact fence below the previous fence is a prefix of it, and the previous fence is at
                // most the first key. So the previous fence serves both blocks, including their prefixes.
                // With a full arena the block prefix is empty, and any fence serves.
                let (last, key_word) = (*last, *key_word);
                self.blocks.push(Block::new(last.fence_at, last.fence_len, block_prefix, true));
                self.fences.push(key_word);
                return;
            }
        }
        let fence_at =
            u32::try_from(self.arena.len()).expect("the arena has space, or this is the first block");
        self.blocks.push(Block::new(
            fence_at,
            u16::try_from(length).expect("at most BLOCK_PREFIX_MAX"),
            block_prefix,
            is_inexact,
        ));
        self.fences.push(PartialKey::of(fence).key_word);
        self.arena.extend_from_slice(fence);
    }

    /// Appends a record.
    #[inline]
    pub(crate) fn push(&mut self, partial_key: PartialKey, pointer: EntryPointer) {
        self.key_words.push(partial_key.key_word);
        self.pointers.push(pointer.bits());
    }

    /// Appends records, given as key words and the bits of their entry pointers.
    pub(crate) fn extend(&mut self, key_words: &[u64], pointers: &[u64]) {
        self.key_words.extend_from_slice(key_words);
        self.pointers.extend_from_slice(pointers);
    }

    /// Frees the unused capacity.
    pub(super) fn shrink(&mut self) {
        self.key_words.shrink();
        self.pointers.shrink();
    }

    pub(crate) fn finish(self) -> Run {
        Run {
            prefix: self.prefix,
            key_words: self.key_words.into_words(),
            pointers: self.pointers.into_cells(),
            blocks: self.blocks.into_boxed_slice(),
            samples: self.fences.iter().step_by(BLOCK).copied().collect(),
            fences: self.fences.into_boxed_slice(),
            arena: self.arena.into_boxed_slice(),
            cutoff_view: None,
            is_permanent: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{EntryPointer, PartialKey, RunWriter, Separator};
    use crate::format::address::Address;
    use crate::index::ordered::run::key_source::{Keys, Missing};
    use crate::index::ordered::run::partial_key::shared;
    use crate::index::ordered::run::pointer::RecordKind;
    use crate::index::ordered::run::seek::{Position, SeekReader};
    use crate::index::ordered::run::sorted_run::BLOCK;

    struct Numbered;

    fn key_of(number: u64) -> Vec<u8> {
        format!("{:06}, and what comes then", number * 2).into_bytes()
    }

    impl Keys for Numbered {
        fn key<R>(&self, address: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing> {
            Ok(read(&key_of(address.get())))
        }
    }

    #[test]
    fn a_seek_reads_the_log_for_blocks_after_a_full_arena() {
        let mut writer =
            RunWriter { arena_max: 270, ..RunWriter::new(Box::default(), 0, Numbered.scratch()) };
        let count = 30 * BLOCK;
        for start in (0..count).step_by(BLOCK) {
            let numbers = start as u64 + 1..=(start + BLOCK) as u64;
            let (first, last) = (key_of(*numbers.start()), key_of(*numbers.end()));
            let block_prefix_len = shared(&first, &last).min(writer.block_prefix_max());
            writer.open_block(&first, block_prefix_len, Separator::Length(6));
            for number in numbers {
                let partial_key = PartialKey::of(&key_of(number)[block_prefix_len..]);
                let pointer = EntryPointer::new(Address::new(number), RecordKind::Value);
                writer.push(partial_key, pointer.placed(partial_key, false));
            }
        }
        let run = writer.finish();
        assert!(run.arena.len() < 30 && run.blocks.iter().filter(|block| block.is_inexact()).count() > 20);
        for number in 1..=count as u64 {
            let record = usize::try_from(number).unwrap() - 1;
            let mut key = key_of(number);
            let reader = SeekReader::new(&Numbered);
            assert_eq!(run.seek(&key, &reader), Position { record, is_found: true });
            key.push(0);
            assert_eq!(run.seek(&key, &reader), Position { record: record + 1, is_found: false });
        }
    }
}
