//! Builds a run from whole keys: at once for a commit group, or record by record for a whole store.
//!
//! Invariant: the caller passes the records sorted by key, and the versions of a key newest first.

use super::partial_key::PartialKey;
use super::partial_key::shared;
use super::pointer::{EntryPointer, RecordKind};
use super::sorted_run::{BLOCK, Block, Run};
use super::writer::{RunWriter, Separator};
use crate::env::Scratch;
use crate::format::address::Address;

/// Builds a run of these records.
pub(crate) fn build<K: AsRef<[u8]>>(records: &[(K, Address, RecordKind)], scratch: &Scratch) -> Run {
    let (first, last) = match records {
        [] => return Run::default(),
        [(key, address, record_kind)] => {
            return single(key.as_ref(), EntryPointer::new(*address, *record_kind));
        }
        [first, .., last] => (first.0.as_ref(), last.0.as_ref()),
    };
    let mut writer = RunWriter::new(first[..shared(first, last)].into(), records.len(), scratch);
    let mut before = None;
    for block in records.chunks(BLOCK) {
        add_block(&mut writer, before, block);
        before = block.last().map(|(key, ..)| key.as_ref());
    }
    writer.finish()
}

/// Builds a run record by record. It holds only the keys of one block.
#[derive(Debug)]
pub(crate) struct RunBuilder {
    writer: RunWriter,
    /// The first `filled` records belong to the current block. The others only keep their buffers.
    block: Vec<(Vec<u8>, Address, RecordKind)>,
    filled: usize,
    /// The last key of the previous block.
    before: Option<Vec<u8>>,
}

impl RunBuilder {
    /// Begins a run of at most `records` records whose keys all begin with `prefix`.
    pub(crate) fn new(prefix: &[u8], records: usize, scratch: &Scratch) -> Self {
        Self {
            writer: RunWriter::new(prefix.into(), records, scratch),
            block: Vec::new(),
            filled: 0,
            before: None,
        }
    }

    pub(crate) fn push(&mut self, key: &[u8], address: Address, record_kind: RecordKind) {
        match self.block.get_mut(self.filled) {
            Some(record) => {
                key.clone_into(&mut record.0);
                (record.1, record.2) = (address, record_kind);
            }
            None => self.block.push((key.to_vec(), address, record_kind)),
        }
        self.filled += 1;
        if self.filled == BLOCK {
            add_block(&mut self.writer, self.before.as_deref(), &self.block);
            std::mem::swap(self.before.get_or_insert_default(), &mut self.block[BLOCK - 1].0);
            self.filled = 0;
        }
    }

    pub(crate) fn finish(mut self) -> Run {
        if self.block.is_empty() {
            return Run::default();
        }
        add_block(&mut self.writer, self.before.as_deref(), &self.block[..self.filled]);
        self.writer.shrink();
        self.writer.finish()
    }
}

/// Appends the records of one block, if there are any. `before` is the last key of the previous block.
fn add_block<K: AsRef<[u8]>>(
    writer: &mut RunWriter,
    before: Option<&[u8]>,
    block: &[(K, Address, RecordKind)],
) {
    let Some((first, last)) = block.first().zip(block.last()) else { return };
    let (first, last, skipped) = (first.0.as_ref(), last.0.as_ref(), writer.prefix_len());
    let block_prefix_len = shared(&first[skipped..], &last[skipped..]).min(writer.block_prefix_max());
    let separator = match before {
        None => 0,
        Some(before) if before == first => first.len() - skipped,
        Some(before) => shared(before, first) + 1 - skipped,
    };
    writer.open_block(&first[skipped..], block_prefix_len, Separator::Length(separator));
    let mut previous: Option<(PartialKey, &[u8])> = None;
    for (key, address, record_kind) in block {
        let (key, pointer) = (key.as_ref(), EntryPointer::new(*address, *record_kind));
        let partial_key = PartialKey::of(&key[skipped + block_prefix_len..]);
        let same = match previous {
            Some((last_partial_key, last)) => {
                last_partial_key == partial_key && (partial_key.is_whole() || last == key)
            }
            None => before == Some(key),
        };
        writer.push(partial_key, pointer.placed(partial_key, same));
        previous = Some((partial_key, key));
    }
}

/// The run of a single put. Its whole key is the prefix.
fn single(key: &[u8], pointer: EntryPointer) -> Run {
    let partial_key = PartialKey::of(b"");
    Run {
        prefix: key.into(),
        key_words: vec![partial_key.key_word].into(),
        pointers: vec![pointer.placed(partial_key, false).bits().into()].into(),
        blocks: [Block::new(0, 0, 0, false)].into(),
        fences: [partial_key.key_word].into(),
        samples: [partial_key.key_word].into(),
        ..Run::default()
    }
}
