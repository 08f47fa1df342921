//! The low-level writer of a run: opens blocks and appends records, in key order.
//!
//! Invariant: fences and block prefixes follow the rules of [`Run`]. The caller supplies the partial keys.
//! The builder takes them from whole keys, and a merge takes them from other runs.

use super::partial_key::STEM_MAX;
use super::partial_key::Window;
use super::pointer::Cell;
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
pub(crate) struct Assembly {
    prefix: Box<[u8]>,
    pieces: SpillVec,
    cells: SpillVec,
    blocks: Vec<Block>,
    fences: Vec<u64>,
    arena: Vec<u8>,
    /// The size limit of the arena.
    arena_max: usize,
}

impl Assembly {
    /// A run of about `records` records whose keys all begin with `prefix`.
    pub(crate) fn new(prefix: Box<[u8]>, records: usize, scratch: &Scratch) -> Self {
        let blocks = records.div_ceil(BLOCK);
        Self {
            prefix,
            pieces: SpillVec::with_capacity(records, scratch),
            cells: SpillVec::with_capacity(records, scratch),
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
    pub(crate) fn stem_max(&self) -> usize {
        if self.has_room() { STEM_MAX } else { 0 }
    }

    fn has_room(&self) -> bool {
        self.arena.len() + STEM_MAX <= self.arena_max
    }

    /// Starts a block; call this before every [`BLOCK`] records. `first` is the known part of its first key,
    /// after the prefix of the run. All keys of the block share `stem_len` of those bytes, at most
    /// [`Assembly::stem_max`].
    pub(crate) fn open_block(&mut self, first: &[u8], stem_len: usize, separator: Separator) {
        let (wanted, is_known) = match separator {
            Separator::Length(length) => (length.max(stem_len), true),
            Separator::Unknown => (stem_len, false),
        };
        let length = wanted.min(STEM_MAX);
        let is_cut = !is_known || length < wanted || !self.has_room();
        let fence = &first[..length];
        let stem = u16::try_from(stem_len).expect("at most STEM_MAX");
        if let Some((last, piece)) = self.blocks.last().zip(self.fences.last()) {
            let last_at = usize::try_from(last.fence_at).expect("an offset of 32 bits");
            let before = &self.arena[last_at..last_at + usize::from(last.fence_len)];
            if is_cut && (*fence < *before || !self.has_room()) {
                // An inexact fence below the previous fence is a prefix of it, and the previous fence is at
                // most the first key. So the previous fence serves both blocks, including their prefixes.
                // With a full arena the block prefix is empty, and any fence serves.
                let (last, piece) = (*last, *piece);
                self.blocks.push(Block::new(last.fence_at, last.fence_len, stem, true));
                self.fences.push(piece);
                return;
            }
        }
        let fence_at = u32::try_from(self.arena.len()).expect("there is room, or this is the first block");
        self.blocks.push(Block::new(
            fence_at,
            u16::try_from(length).expect("at most STEM_MAX"),
            stem,
            is_cut,
        ));
        self.fences.push(Window::of(fence).piece);
        self.arena.extend_from_slice(fence);
    }

    /// Appends a record.
    #[inline]
    pub(crate) fn push(&mut self, window: Window, cell: Cell) {
        self.pieces.push(window.piece);
        self.cells.push(cell.bits());
    }

    /// Appends records, given as key words and the bits of their entry pointers.
    pub(crate) fn extend(&mut self, pieces: &[u64], cells: &[u64]) {
        self.pieces.extend_from_slice(pieces);
        self.cells.extend_from_slice(cells);
    }

    /// Frees the unused capacity.
    pub(super) fn shrink(&mut self) {
        self.pieces.shrink();
        self.cells.shrink();
    }

    pub(crate) fn finish(self) -> Run {
        Run {
            prefix: self.prefix,
            pieces: self.pieces.into_words(),
            cells: self.cells.into_cells(),
            blocks: self.blocks.into_boxed_slice(),
            samples: self.fences.iter().step_by(BLOCK).copied().collect(),
            fences: self.fences.into_boxed_slice(),
            arena: self.arena.into_boxed_slice(),
            hidden_from: None,
            lasts: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Assembly, Cell, Separator, Window};
    use crate::format::address::Address;
    use crate::index::ordered::run::key_source::{Keys, Missing};
    use crate::index::ordered::run::partial_key::shared;
    use crate::index::ordered::run::pointer::Mark;
    use crate::index::ordered::run::seek::{Place, Reading};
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
    fn blocks_behind_a_full_arena_are_told_apart_by_the_log() {
        let mut assembly =
            Assembly { arena_max: 270, ..Assembly::new(Box::default(), 0, Numbered.scratch()) };
        let count = 30 * BLOCK;
        for start in (0..count).step_by(BLOCK) {
            let numbers = start as u64 + 1..=(start + BLOCK) as u64;
            let (first, last) = (key_of(*numbers.start()), key_of(*numbers.end()));
            let stem_len = shared(&first, &last).min(assembly.stem_max());
            assembly.open_block(&first, stem_len, Separator::Length(6));
            for number in numbers {
                let window = Window::of(&key_of(number)[stem_len..]);
                let cell = Cell::new(Address::new(number), Mark::Value);
                assembly.push(window, cell.placed(window, false));
            }
        }
        let run = assembly.finish();
        assert!(run.arena.len() < 30 && run.blocks.iter().filter(|block| block.is_cut()).count() > 20);
        for number in 1..=count as u64 {
            let record = usize::try_from(number).unwrap() - 1;
            let mut key = key_of(number);
            let reading = Reading::new(&Numbered);
            assert_eq!(run.seek(&key, &reading), Place { record, is_found: true });
            key.push(0);
            assert_eq!(run.seek(&key, &reading), Place { record: record + 1, is_found: false });
        }
    }
}
