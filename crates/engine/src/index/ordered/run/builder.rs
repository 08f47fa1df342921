//! Builds a run from whole keys: at once for a commit group, or record by record for a whole store.
//!
//! Invariant: the caller passes the records sorted by key, and the versions of a key newest first.

use super::partial_key::Window;
use super::partial_key::shared;
use super::pointer::{Cell, Mark};
use super::sorted_run::{BLOCK, Block, Run};
use super::writer::{Assembly, Separator};
use crate::env::Scratch;
use crate::format::address::Address;

/// Builds a run of these records.
pub(crate) fn build<K: AsRef<[u8]>>(records: &[(K, Address, Mark)], scratch: &Scratch) -> Run {
    let (first, last) = match records {
        [] => return Run::default(),
        [(key, address, mark)] => return single(key.as_ref(), Cell::new(*address, *mark)),
        [first, .., last] => (first.0.as_ref(), last.0.as_ref()),
    };
    let mut assembly = Assembly::new(first[..shared(first, last)].into(), records.len(), scratch);
    let mut before = None;
    for block in records.chunks(BLOCK) {
        add_block(&mut assembly, before, block);
        before = block.last().map(|(key, ..)| key.as_ref());
    }
    assembly.finish()
}

/// Builds a run record by record. It holds only the keys of one block.
#[derive(Debug)]
pub(crate) struct RunBuilder {
    assembly: Assembly,
    /// The first `filled` records belong to the current block. The others only keep their buffers.
    block: Vec<(Vec<u8>, Address, Mark)>,
    filled: usize,
    /// The last key of the previous block.
    before: Option<Vec<u8>>,
}

impl RunBuilder {
    /// Begins a run of at most `records` records whose keys all begin with `prefix`.
    pub(crate) fn new(prefix: &[u8], records: usize, scratch: &Scratch) -> Self {
        Self {
            assembly: Assembly::new(prefix.into(), records, scratch),
            block: Vec::new(),
            filled: 0,
            before: None,
        }
    }

    pub(crate) fn push(&mut self, key: &[u8], address: Address, mark: Mark) {
        match self.block.get_mut(self.filled) {
            Some(record) => {
                key.clone_into(&mut record.0);
                (record.1, record.2) = (address, mark);
            }
            None => self.block.push((key.to_vec(), address, mark)),
        }
        self.filled += 1;
        if self.filled == BLOCK {
            add_block(&mut self.assembly, self.before.as_deref(), &self.block);
            std::mem::swap(self.before.get_or_insert_default(), &mut self.block[BLOCK - 1].0);
            self.filled = 0;
        }
    }

    pub(crate) fn finish(mut self) -> Run {
        if self.block.is_empty() {
            return Run::default();
        }
        add_block(&mut self.assembly, self.before.as_deref(), &self.block[..self.filled]);
        self.assembly.shrink();
        self.assembly.finish()
    }
}

/// Appends the records of one block, if there are any. `before` is the last key of the previous block.
fn add_block<K: AsRef<[u8]>>(assembly: &mut Assembly, before: Option<&[u8]>, block: &[(K, Address, Mark)]) {
    let Some((first, last)) = block.first().zip(block.last()) else { return };
    let (first, last, skipped) = (first.0.as_ref(), last.0.as_ref(), assembly.prefix_len());
    let stem_len = shared(&first[skipped..], &last[skipped..]).min(assembly.stem_max());
    let separator = match before {
        None => 0,
        Some(before) if before == first => first.len() - skipped,
        Some(before) => shared(before, first) + 1 - skipped,
    };
    assembly.open_block(&first[skipped..], stem_len, Separator::Length(separator));
    let mut previous: Option<(Window, &[u8])> = None;
    for (key, address, mark) in block {
        let (key, cell) = (key.as_ref(), Cell::new(*address, *mark));
        let window = Window::of(&key[skipped + stem_len..]);
        let same = match previous {
            Some((last_window, last)) => last_window == window && (window.is_whole() || last == key),
            None => before == Some(key),
        };
        assembly.push(window, cell.placed(window, same));
        previous = Some((window, key));
    }
}

/// The run of a single put. Its whole key is the prefix.
fn single(key: &[u8], cell: Cell) -> Run {
    let window = Window::of(b"");
    Run {
        prefix: key.into(),
        pieces: vec![window.piece].into(),
        cells: vec![cell.placed(window, false).bits().into()].into(),
        blocks: [Block::new(0, 0, 0, false)].into(),
        fences: [window.piece].into(),
        samples: [window.piece].into(),
        ..Run::default()
    }
}
