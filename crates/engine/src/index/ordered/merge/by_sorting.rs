//! Merges adjacent runs by sorting their records as numbers. This is the fast method, for keys that differ in
//! the first bytes after their common prefix.
//!
//! Each record becomes a number: partial key, run, position. The merge sorts one slice of the key space at a
//! time, so that the working set stays in the cache. The sort detects and merges sorted stretches. Only
//! records with equal partial keys need their whole keys. The merge prefetches these from the log, and then
//! compares them.
//!
//! The merge gives up if too many partial keys tie, or if the keys of many blocks share a longer prefix.
//! [`by_comparison`](super::by_comparison) then takes over.
//!
//! Invariant: both methods produce the same records in the same order.

use std::ops::Range;
use std::sync::Arc;

use super::deleted_ranges::DeletedRanges;
use super::filter::MergeFilter;
use super::placement::{Destination, Merged, Placer, Scope};
use super::strategy::{Abort, AbortCheck};
use crate::env::{BURST, Scratch};
use crate::index::ordered::run::{
    BLOCK, EntryPointer, Keys, Missing, PartialKey, Realigner, Run, RunWriter, Separator, shared,
};

/// The largest slice, in multiples of the tuned length. A slice grows beyond it only if most of its partial
/// keys tie, and its memory would then be unbounded.
const SLICE_FACTOR_MAX: usize = 32;
/// The number of samples of the runs for each slice.
const SAMPLES: usize = 8;
/// A block is poor if all its partial keys share this many leading bytes. It needs a longer block prefix.
const WASTED_MIN: usize = 5;
/// A block is also poor if this many neighbours have different keys but equal partial keys.
const TIES_MIN: usize = 4;
/// The merge tolerates this many poor blocks,
const POOR_MAX: usize = 4;
/// plus one in this many of all blocks.
const POOR_SHARE: usize = 16;
/// The entries of this many tied records are prefetched.
const AHEAD: usize = 16;

/// A record as a number. From the highest bits: the key word, the length code, the run, the position in the
/// run.
type Item = u128;

const RUN_SHIFT: u32 = 32;
const LENGTH_SHIFT: u32 = 48;
const KEY_WORD_SHIFT: u32 = 64;

/// Merges runs, newest first.
pub(crate) fn merge<K: Keys, V: MergeFilter>(
    runs: &[Arc<Run>],
    keys: &K,
    filter: &V,
    scope: Scope,
    abort_check: &AbortCheck<'_, K, V>,
) -> Result<Merged, Abort> {
    let sources = Sources::new(runs).ok_or(Abort::TooManyTies)?;
    let records = runs.iter().map(|run| run.len()).sum();
    let mut sort_merge = SortMerge {
        sources: &sources,
        placer: Placer::new(runs, scope),
        current: Output::new(&sources, records, keys.scratch()),
        history: Output::new(&sources, 0, keys.scratch()),
        to_read: Vec::new(),
        deleted: DeletedRanges::after_prefix(&runs[0].prefix[..sources.depth], filter),
    };
    let mut from = vec![0; runs.len()];
    let slice = keys.tuning().slice_records;
    let mut items = Vec::with_capacity(records.min(slice + slice / 4));
    for bound in sources.bounds(slice) {
        items.clear();
        for (number, from) in from.iter_mut().enumerate() {
            let end = bound.map_or(runs[number].len(), |bound| sources.below(number, *from, bound));
            if items.len() + (end - *from) > SLICE_FACTOR_MAX * slice {
                return Err(Abort::TooManyTies);
            }
            sources.gather(number, *from..end, &mut items);
            *from = end;
        }
        items.sort();
        sort_merge.take(&items, keys, filter)?;
        abort_check.check(from.iter().sum())?;
    }
    sort_merge.finish(keys)
}

/// The input runs, and the length of the prefix that all their keys share.
struct Sources<'a> {
    runs: &'a [Arc<Run>],
    depth: usize,
}

impl<'a> Sources<'a> {
    /// Returns `None` if the number of runs or records does not fit into an item.
    fn new(runs: &'a [Arc<Run>]) -> Option<Self> {
        let prefix =
            runs.iter().map(|run| &*run.prefix).reduce(|left, right| &left[..shared(left, right)])?;
        let fit =
            u16::try_from(runs.len()).is_ok() && runs.iter().all(|run| u32::try_from(run.len()).is_ok());
        fit.then_some(Self { runs, depth: prefix.len() })
    }

    fn realigner(&self, run: usize, block: usize) -> Realigner {
        Realigner::new(self.runs[run].block_prefix(block), self.depth)
    }

    fn partial_key(&self, run: usize, record: usize) -> PartialKey {
        self.realigner(run, record / BLOCK).apply(self.runs[run].partial_key(record))
    }

    /// The key words at which the slices end, with `None` for the last slice.
    fn bounds(&self, slice: usize) -> Vec<Option<u64>> {
        // Sample every run, because runs of ascending keys do not overlap.
        let mut samples = Vec::new();
        for (number, run) in self.runs.iter().enumerate() {
            let records = (slice / SAMPLES..run.len()).step_by(slice / SAMPLES);
            samples.extend(records.map(|record| self.partial_key(number, record).key_word));
        }
        samples.sort_unstable();
        let mut bounds: Vec<_> = samples.into_iter().skip(SAMPLES - 1).step_by(SAMPLES).map(Some).collect();
        bounds.dedup();
        bounds.push(None);
        bounds
    }

    /// The first record at or after `from` whose key word is not below `bound`.
    fn below(&self, run: usize, from: usize, bound: u64) -> usize {
        let (mut start, mut end) = (from, self.runs[run].len());
        while start < end {
            let middle = start + (end - start) / 2;
            if self.partial_key(run, middle).key_word < bound {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        start
    }

    fn gather(&self, run: usize, records: Range<usize>, items: &mut Vec<Item>) {
        let mut start = records.start;
        while start < records.end {
            let block = start / BLOCK;
            let end = records.end.min((block + 1) * BLOCK);
            let realigner = self.realigner(run, block);
            items.extend((start..end).map(|record| {
                let partial_key = realigner.apply(self.runs[run].partial_key(record));
                Item::from(partial_key.key_word) << KEY_WORD_SHIFT
                    | Item::from(partial_key.length_code()) << LENGTH_SHIFT
                    | (run as Item) << RUN_SHIFT
                    | record as Item
            }));
            start = end;
        }
    }

    #[inline]
    fn pointer(&self, item: Item) -> EntryPointer {
        let (run, record) = source(item);
        self.runs[run].pointer(record)
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the casts extract bit fields")]
fn partial_key(item: Item) -> PartialKey {
    PartialKey::of_parts((item >> KEY_WORD_SHIFT) as u64, (item >> LENGTH_SHIFT) as u8)
}

#[expect(clippy::cast_possible_truncation, reason = "the casts extract bit fields")]
fn source(item: Item) -> (usize, usize) {
    (usize::from((item >> RUN_SHIFT) as u16), item as u32 as usize)
}

/// Whether two items have equal partial keys, and their keys continue after them.
fn is_tie(item: Item, other: Item) -> bool {
    item >> LENGTH_SHIFT == other >> LENGTH_SHIFT && !partial_key(item).is_whole()
}

struct SortMerge<'a> {
    sources: &'a Sources<'a>,
    placer: Placer<'a>,
    deleted: DeletedRanges,
    current: Output<'a>,
    history: Output<'a>,
    /// A reused buffer: the positions in a slice of the records whose entries must be read.
    to_read: Vec<usize>,
}

/// An output run under construction.
struct Output<'a> {
    sources: &'a Sources<'a>,
    writer: RunWriter,
    /// The records of the next block.
    block: Vec<Placed>,
    /// The last record of the previous block.
    before: Option<Item>,
    blocks: usize,
    poor: usize,
}

/// A record of the next block.
struct Placed {
    item: Item,
    /// The previous record has the same key.
    same: bool,
    /// It is a value without a deadline.
    is_permanent: bool,
}

impl SortMerge<'_> {
    /// Writes a sorted slice to the outputs.
    fn take(&mut self, items: &[Item], keys: &impl Keys, filter: &impl MergeFilter) -> Result<(), Abort> {
        let mut to_read = std::mem::take(&mut self.to_read);
        to_read.clear();
        // If the partial keys of two versions hold their whole key, only the newer entry is read.
        let is_read = |at: &usize| {
            (*at > 0 && is_tie(items[*at - 1], items[*at]))
                || items.get(*at + 1).is_some_and(|next| next >> LENGTH_SHIFT == items[*at] >> LENGTH_SHIFT)
        };
        for (at, item) in items.iter().enumerate() {
            if is_read(&at) || self.needs_entry(*item) {
                to_read.push(at);
            }
        }
        let (mut prefetch, mut prefetched, mut done) = (keys.prefetcher(), 0, 0);
        for group in items.chunk_by(|item, next| item >> LENGTH_SHIFT == next >> LENGTH_SHIFT) {
            while prefetched < to_read.len() && (prefetched < AHEAD || to_read[prefetched - AHEAD] < done) {
                to_read[prefetched..]
                    .iter()
                    .take(BURST)
                    .for_each(|at| prefetch(self.sources.pointer(items[*at]).address()));
                prefetched += BURST;
            }
            if let [item] = *group
                && !self.deleted.may_hold(partial_key(item).key_word)
                && let (run, record) = source(item)
                && let Some(placement) = self.placer.place_without_read(run, record)
            {
                let output = if placement.destination == Destination::History {
                    &mut self.history
                } else {
                    &mut self.current
                };
                output.push(Placed { item, same: false, is_permanent: placement.is_permanent }, keys)?;
            } else if group.len() == 1 || partial_key(group[0]).is_whole() {
                self.key(group, keys, filter)?;
            } else {
                self.tied(group, keys, filter)?;
            }
            done += group.len();
        }
        self.to_read = to_read;
        Ok(())
    }

    /// Whether the placement of a record depends on its entry, even without a tie.
    #[inline]
    fn needs_entry(&self, item: Item) -> bool {
        let (run, record) = source(item);
        self.placer.reads_entries() && self.placer.place_without_read(run, record).is_none()
    }

    /// Writes records with equal partial keys in the order of their whole keys. Drops those whose segments
    /// were removed.
    fn tied(&mut self, group: &[Item], keys: &impl Keys, filter: &impl MergeFilter) -> Result<(), Abort> {
        if self.is_one_key(group, keys) {
            return self.key(group, keys, filter);
        }
        let mut read: Vec<(Box<[u8]>, Item)> = Vec::with_capacity(group.len());
        for &item in group {
            let (run, record) = source(item);
            match self.sources.runs[run].key(record, keys, |key| Box::from(key)) {
                Ok(key) => read.push((key, item)),
                Err(Missing::Gone) => {}
                Err(Missing::Damaged) => return Err(Abort::Damaged(run)),
            }
        }
        read.sort();
        for versions in read.chunk_by(|(key, _), (next, _)| key == next) {
            let versions: Vec<Item> = versions.iter().map(|(_, item)| *item).collect();
            self.key(&versions, keys, filter)?;
        }
        Ok(())
    }

    /// Whether all records are readable and have the same key. That is true for nearly all ties.
    fn is_one_key(&self, group: &[Item], keys: &impl Keys) -> bool {
        let address = |item: &Item| self.sources.pointer(*item).address();
        let are_all = |first: &[u8]| {
            group[1..].iter().all(|item| keys.key(address(item), |key| key == first) == Ok(true))
        };
        keys.key(address(&group[0]), are_all) == Ok(true)
    }

    /// Writes the versions of the next key, given newest first.
    fn key(&mut self, versions: &[Item], keys: &impl Keys, filter: &impl MergeFilter) -> Result<(), Abort> {
        let mut left = Vec::new();
        let mut versions = versions;
        if versions.first().is_some_and(|first| self.deleted.may_hold(partial_key(*first).key_word)) {
            let is_left = |item: &Item| !filter.is_deleted(self.sources.pointer(*item).address());
            left.extend(versions.iter().copied().filter(is_left));
            versions = &left;
            if versions.is_empty() {
                return Ok(());
            }
        }
        let Self { placer, current, history, .. } = self;
        let (mut in_current, mut in_history) = (false, false);
        let placements = placer.place_versions(versions.iter().map(|item| source(*item)), filter);
        for (item, placement) in versions.iter().zip(placements) {
            let (output, same) = match placement.destination {
                Destination::Current => (&mut *current, &mut in_current),
                Destination::History => (&mut *history, &mut in_history),
                Destination::Nowhere => continue,
            };
            let same = std::mem::replace(same, true);
            output.push(Placed { item: *item, same, is_permanent: placement.is_permanent }, keys)?;
        }
        Ok(())
    }

    fn finish(self, keys: &impl Keys) -> Result<Merged, Abort> {
        Ok(Merged { current: self.current.finish(keys)?, history: self.history.finish(keys)? })
    }
}

impl<'a> Output<'a> {
    fn new(sources: &'a Sources<'a>, records: usize, scratch: &Scratch) -> Self {
        Self {
            sources,
            writer: RunWriter::new(sources.runs[0].prefix[..sources.depth].into(), records, scratch),
            block: Vec::with_capacity(BLOCK),
            before: None,
            blocks: 0,
            poor: 0,
        }
    }

    #[inline(always)]
    fn push(&mut self, placed: Placed, keys: &impl Keys) -> Result<(), Abort> {
        self.block.push(placed);
        if self.block.len() == BLOCK { self.flush(keys) } else { Ok(()) }
    }

    fn finish(mut self, keys: &impl Keys) -> Result<Run, Abort> {
        if !self.block.is_empty() {
            self.flush(keys)?;
        }
        Ok(self.writer.finish())
    }

    /// Writes a block. Fails if too many blocks are poor.
    fn flush(&mut self, keys: &impl Keys) -> Result<(), Abort> {
        let (Some(opening), Some(closing)) = (self.block.first(), self.block.last()) else { return Ok(()) };
        let (first, first_same, last) = (opening.item, opening.same, closing.item);
        self.blocks += 1;
        let neighbours = self.block.windows(2);
        let ties = neighbours.filter(|pair| !pair[1].same && is_tie(pair[0].item, pair[1].item)).count();
        let is_narrow = self.block.len() == BLOCK
            && !partial_key(first).is_whole()
            && partial_key(first).shared(partial_key(last)) >= WASTED_MIN;
        if is_narrow || ties >= TIES_MIN {
            self.poor += 1;
            if self.poor > POOR_MAX + self.blocks / POOR_SHARE {
                return Err(Abort::TooManyTies);
            }
        }
        self.open(first, first_same, keys);
        let (mut key_words, mut pointers) = ([0; BLOCK], [0; BLOCK]);
        for (at, Placed { item, same, is_permanent }) in self.block.iter().enumerate() {
            let partial_key = partial_key(*item);
            let pointer = self.sources.pointer(*item).placed(partial_key, *same);
            (key_words[at], pointers[at]) =
                (partial_key.key_word, if *is_permanent { pointer.permanent() } else { pointer }.bits());
        }
        self.writer.extend(&key_words[..self.block.len()], &pointers[..self.block.len()]);
        self.before = Some(last);
        self.block.clear();
        Ok(())
    }

    /// Opens a block that begins with `first`.
    fn open(&mut self, first: Item, first_same: bool, keys: &impl Keys) {
        let known = bytes(partial_key(first));
        let known = &known.0[..known.1];
        let Some(before) = self.before else {
            self.writer.open_block(known, 0, Separator::Length(0));
            return;
        };
        let last = bytes(partial_key(before));
        let last = &last.0[..last.1];
        let both = shared(last, known);
        if both < known.len() && (both < last.len() || partial_key(before).is_whole()) {
            self.writer.open_block(known, 0, Separator::Length(both + 1));
        } else if first_same {
            let separator = if partial_key(first).is_whole() {
                Separator::Length(known.len())
            } else {
                Separator::Unknown
            };
            self.writer.open_block(known, 0, separator);
        } else {
            self.open_by_keys(before, first, keys);
        }
    }

    /// Opens a block by reading keys, because the partial keys do not show where it differs from the previous
    /// block.
    fn open_by_keys(&mut self, before: Item, first: Item, keys: &impl Keys) {
        let (mut key, mut both) = (Vec::new(), None);
        let read = |item, read: &mut dyn FnMut(&[u8])| {
            let (run, record) = source(item);
            self.sources.runs[run].key(record, keys, read).is_ok()
        };
        if read(first, &mut |bytes| key.extend_from_slice(bytes)) {
            read(before, &mut |last| both = Some(shared(last, &key)));
        }
        match both {
            // Equal keys would have been grouped, so other cases mean that a key was corrupted.
            Some(both) if (self.sources.depth..key.len()).contains(&both) => {
                let separator = Separator::Length(both + 1 - self.sources.depth);
                self.writer.open_block(&key[self.sources.depth..], 0, separator);
            }
            _ => {
                let known = bytes(partial_key(first));
                self.writer.open_block(&known.0[..known.1], 0, Separator::Unknown);
            }
        }
    }
}

/// The bytes of a partial key, and their number.
fn bytes(partial_key: PartialKey) -> ([u8; 8], usize) {
    (partial_key.key_word.to_be_bytes(), partial_key.len())
}
