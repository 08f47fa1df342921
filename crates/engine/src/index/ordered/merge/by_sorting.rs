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

use super::deleted_ranges::DeletedPieces;
use super::filter::Keep;
use super::placement::{Goes, Merged, Parting, Scope};
use super::strategy::{Halt, Watch};
use crate::env::{BURST, Scratch};
use crate::index::ordered::run::{
    Assembly, BLOCK, Cell, Keys, Lens, Missing, Run, Separator, Window, shared,
};

/// The largest slice, in multiples of the tuned length. A slice grows beyond it only if most of its partial
/// keys tie, and its memory would then be unbounded.
const SLICE_FACTOR_MAX: usize = 32;
/// The number of samples of the runs for each slice.
const SAMPLES: usize = 8;
/// A block is poor if all its partial keys share this many leading bytes. It needs a longer block prefix.
const WASTED_MIN: usize = 5;
/// A block is also poor if this many neighbours have different keys but equal partial keys.
const BLURRED_MIN: usize = 4;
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
const TAIL_SHIFT: u32 = 48;
const PIECE_SHIFT: u32 = 64;

/// Merges runs, newest first.
pub(crate) fn merge<K: Keys, V: Keep>(
    runs: &[Arc<Run>],
    keys: &K,
    keep: &V,
    scope: Scope,
    watch: &Watch<'_, K, V>,
) -> Result<Merged, Halt> {
    let sources = Sources::new(runs).ok_or(Halt::Poor)?;
    let records = runs.iter().map(|run| run.len()).sum();
    let mut flat = Flat {
        sources: &sources,
        parting: Parting::new(runs, scope),
        present: Strand::new(&sources, records, keys.scratch()),
        past: Strand::new(&sources, 0, keys.scratch()),
        asked: Vec::new(),
        gaps: DeletedPieces::behind(&runs[0].prefix[..sources.place], keep),
    };
    let mut from = vec![0; runs.len()];
    let slice = keys.tuning().slice_records;
    let mut items = Vec::with_capacity(records.min(slice + slice / 4));
    for bound in sources.bounds(slice) {
        items.clear();
        for (number, from) in from.iter_mut().enumerate() {
            let end = bound.map_or(runs[number].len(), |bound| sources.below(number, *from, bound));
            if items.len() + (end - *from) > SLICE_FACTOR_MAX * slice {
                return Err(Halt::Poor);
            }
            sources.gather(number, *from..end, &mut items);
            *from = end;
        }
        items.sort();
        flat.take(&items, keys, keep)?;
        watch.check(from.iter().sum())?;
    }
    flat.finish(keys)
}

/// The input runs, and the length of the prefix that all their keys share.
struct Sources<'a> {
    runs: &'a [Arc<Run>],
    place: usize,
}

impl<'a> Sources<'a> {
    /// Returns `None` if the number of runs or records does not fit into an item.
    fn new(runs: &'a [Arc<Run>]) -> Option<Self> {
        let prefix =
            runs.iter().map(|run| &*run.prefix).reduce(|left, right| &left[..shared(left, right)])?;
        let fit =
            u16::try_from(runs.len()).is_ok() && runs.iter().all(|run| u32::try_from(run.len()).is_ok());
        fit.then_some(Self { runs, place: prefix.len() })
    }

    fn lens(&self, run: usize, block: usize) -> Lens {
        Lens::new(self.runs[run].stem(block), self.place)
    }

    fn window(&self, run: usize, record: usize) -> Window {
        self.lens(run, record / BLOCK).apply(self.runs[run].window(record))
    }

    /// The key words at which the slices end, with `None` for the last slice.
    fn bounds(&self, slice: usize) -> Vec<Option<u64>> {
        // Sample every run, because runs of ascending keys do not overlap.
        let mut samples = Vec::new();
        for (number, run) in self.runs.iter().enumerate() {
            let records = (slice / SAMPLES..run.len()).step_by(slice / SAMPLES);
            samples.extend(records.map(|record| self.window(number, record).piece));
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
            if self.window(run, middle).piece < bound {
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
            let lens = self.lens(run, block);
            items.extend((start..end).map(|record| {
                let window = lens.apply(self.runs[run].window(record));
                Item::from(window.piece) << PIECE_SHIFT
                    | Item::from(window.tail()) << TAIL_SHIFT
                    | (run as Item) << RUN_SHIFT
                    | record as Item
            }));
            start = end;
        }
    }

    #[inline]
    fn cell(&self, item: Item) -> Cell {
        let (run, record) = source(item);
        self.runs[run].cell(record)
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the parts are cut out")]
fn window(item: Item) -> Window {
    Window::of_parts((item >> PIECE_SHIFT) as u64, (item >> TAIL_SHIFT) as u8)
}

#[expect(clippy::cast_possible_truncation, reason = "the parts are cut out")]
fn source(item: Item) -> (usize, usize) {
    (usize::from((item >> RUN_SHIFT) as u16), item as u32 as usize)
}

/// Whether two items have equal partial keys, and their keys continue after them.
fn is_tie(item: Item, other: Item) -> bool {
    item >> TAIL_SHIFT == other >> TAIL_SHIFT && !window(item).is_whole()
}

struct Flat<'a> {
    sources: &'a Sources<'a>,
    parting: Parting<'a>,
    gaps: DeletedPieces,
    present: Strand<'a>,
    past: Strand<'a>,
    /// A reused buffer: the positions in a slice of the records whose entries must be read.
    asked: Vec<usize>,
}

/// An output run under construction.
struct Strand<'a> {
    sources: &'a Sources<'a>,
    assembly: Assembly,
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
    lasts: bool,
}

impl Flat<'_> {
    /// Writes a sorted slice to the outputs.
    fn take(&mut self, items: &[Item], keys: &impl Keys, keep: &impl Keep) -> Result<(), Halt> {
        let mut asked = std::mem::take(&mut self.asked);
        asked.clear();
        // If the partial keys of two versions hold their whole key, only the newer entry is read.
        let is_read = |at: &usize| {
            (*at > 0 && is_tie(items[*at - 1], items[*at]))
                || items.get(*at + 1).is_some_and(|next| next >> TAIL_SHIFT == items[*at] >> TAIL_SHIFT)
        };
        for (at, item) in items.iter().enumerate() {
            if is_read(&at) || self.is_looked_at(*item) {
                asked.push(at);
            }
        }
        let (mut touch, mut touched, mut done) = (keys.toucher(), 0, 0);
        for group in items.chunk_by(|item, next| item >> TAIL_SHIFT == next >> TAIL_SHIFT) {
            while touched < asked.len() && (touched < AHEAD || asked[touched - AHEAD] < done) {
                asked[touched..]
                    .iter()
                    .take(BURST)
                    .for_each(|at| touch(self.sources.cell(items[*at]).address()));
                touched += BURST;
            }
            if let [item] = *group
                && !self.gaps.may_hold(window(item).piece)
                && let (run, record) = source(item)
                && let Some(fate) = self.parting.at_once(run, record)
            {
                let strand = if fate.goes == Goes::Past { &mut self.past } else { &mut self.present };
                strand.push(Placed { item, same: false, lasts: fate.lasts }, keys)?;
            } else if group.len() == 1 || window(group[0]).is_whole() {
                self.key(group, keys, keep)?;
            } else {
                self.tied(group, keys, keep)?;
            }
            done += group.len();
        }
        self.asked = asked;
        Ok(())
    }

    /// Whether the placement of a record depends on its entry, even without a tie.
    #[inline]
    fn is_looked_at(&self, item: Item) -> bool {
        let (run, record) = source(item);
        self.parting.looks() && self.parting.at_once(run, record).is_none()
    }

    /// Writes records with equal partial keys in the order of their whole keys. Drops those whose segments
    /// were removed.
    fn tied(&mut self, group: &[Item], keys: &impl Keys, keep: &impl Keep) -> Result<(), Halt> {
        if self.is_one_key(group, keys) {
            return self.key(group, keys, keep);
        }
        let mut read: Vec<(Box<[u8]>, Item)> = Vec::with_capacity(group.len());
        for &item in group {
            let (run, record) = source(item);
            match self.sources.runs[run].key(record, keys, |key| Box::from(key)) {
                Ok(key) => read.push((key, item)),
                Err(Missing::Gone) => {}
                Err(Missing::Damaged) => return Err(Halt::Rotten(run)),
            }
        }
        read.sort();
        for versions in read.chunk_by(|(key, _), (next, _)| key == next) {
            let versions: Vec<Item> = versions.iter().map(|(_, item)| *item).collect();
            self.key(&versions, keys, keep)?;
        }
        Ok(())
    }

    /// Whether all records are readable and have the same key. That is true for nearly all ties.
    fn is_one_key(&self, group: &[Item], keys: &impl Keys) -> bool {
        let address = |item: &Item| self.sources.cell(*item).address();
        let are_all = |first: &[u8]| {
            group[1..].iter().all(|item| keys.key(address(item), |key| key == first) == Ok(true))
        };
        keys.key(address(&group[0]), are_all) == Ok(true)
    }

    /// Writes the versions of the next key, given newest first.
    fn key(&mut self, versions: &[Item], keys: &impl Keys, keep: &impl Keep) -> Result<(), Halt> {
        let mut left = Vec::new();
        let mut versions = versions;
        if versions.first().is_some_and(|first| self.gaps.may_hold(window(*first).piece)) {
            let is_left = |item: &Item| !keep.is_deleted(self.sources.cell(*item).address());
            left.extend(versions.iter().copied().filter(is_left));
            versions = &left;
            if versions.is_empty() {
                return Ok(());
            }
        }
        let Self { parting, present, past, .. } = self;
        let (mut in_present, mut in_past) = (false, false);
        let fates = parting.judge(versions.iter().map(|item| source(*item)), keep);
        for (item, fate) in versions.iter().zip(fates) {
            let (strand, same) = match fate.goes {
                Goes::Present => (&mut *present, &mut in_present),
                Goes::Past => (&mut *past, &mut in_past),
                Goes::Nowhere => continue,
            };
            let same = std::mem::replace(same, true);
            strand.push(Placed { item: *item, same, lasts: fate.lasts }, keys)?;
        }
        Ok(())
    }

    fn finish(self, keys: &impl Keys) -> Result<Merged, Halt> {
        Ok(Merged { present: self.present.finish(keys)?, past: self.past.finish(keys)? })
    }
}

impl<'a> Strand<'a> {
    fn new(sources: &'a Sources<'a>, records: usize, scratch: &Scratch) -> Self {
        Self {
            sources,
            assembly: Assembly::new(sources.runs[0].prefix[..sources.place].into(), records, scratch),
            block: Vec::with_capacity(BLOCK),
            before: None,
            blocks: 0,
            poor: 0,
        }
    }

    #[inline(always)]
    fn push(&mut self, placed: Placed, keys: &impl Keys) -> Result<(), Halt> {
        self.block.push(placed);
        if self.block.len() == BLOCK { self.flush(keys) } else { Ok(()) }
    }

    fn finish(mut self, keys: &impl Keys) -> Result<Run, Halt> {
        if !self.block.is_empty() {
            self.flush(keys)?;
        }
        Ok(self.assembly.finish())
    }

    /// Writes a block. Fails if too many blocks are poor.
    fn flush(&mut self, keys: &impl Keys) -> Result<(), Halt> {
        let (Some(opening), Some(closing)) = (self.block.first(), self.block.last()) else { return Ok(()) };
        let (first, first_same, last) = (opening.item, opening.same, closing.item);
        self.blocks += 1;
        let neighbours = self.block.windows(2);
        let blurred = neighbours.filter(|pair| !pair[1].same && is_tie(pair[0].item, pair[1].item)).count();
        let is_narrow = self.block.len() == BLOCK
            && !window(first).is_whole()
            && window(first).shared(window(last)) >= WASTED_MIN;
        if is_narrow || blurred >= BLURRED_MIN {
            self.poor += 1;
            if self.poor > POOR_MAX + self.blocks / POOR_SHARE {
                return Err(Halt::Poor);
            }
        }
        self.open(first, first_same, keys);
        let (mut pieces, mut cells) = ([0; BLOCK], [0; BLOCK]);
        for (at, Placed { item, same, lasts }) in self.block.iter().enumerate() {
            let window = window(*item);
            let cell = self.sources.cell(*item).placed(window, *same);
            (pieces[at], cells[at]) = (window.piece, if *lasts { cell.lasting() } else { cell }.bits());
        }
        self.assembly.extend(&pieces[..self.block.len()], &cells[..self.block.len()]);
        self.before = Some(last);
        self.block.clear();
        Ok(())
    }

    /// Opens a block that begins with `first`.
    fn open(&mut self, first: Item, first_same: bool, keys: &impl Keys) {
        let known = bytes(window(first));
        let known = &known.0[..known.1];
        let Some(before) = self.before else {
            self.assembly.open_block(known, 0, Separator::Length(0));
            return;
        };
        let last = bytes(window(before));
        let last = &last.0[..last.1];
        let both = shared(last, known);
        if both < known.len() && (both < last.len() || window(before).is_whole()) {
            self.assembly.open_block(known, 0, Separator::Length(both + 1));
        } else if first_same {
            let separator =
                if window(first).is_whole() { Separator::Length(known.len()) } else { Separator::Unknown };
            self.assembly.open_block(known, 0, separator);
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
            Some(both) if (self.sources.place..key.len()).contains(&both) => {
                let separator = Separator::Length(both + 1 - self.sources.place);
                self.assembly.open_block(&key[self.sources.place..], 0, separator);
            }
            _ => {
                let known = bytes(window(first));
                self.assembly.open_block(&known.0[..known.1], 0, Separator::Unknown);
            }
        }
    }
}

/// The bytes of a partial key, and their number.
fn bytes(window: Window) -> ([u8; 8], usize) {
    (window.piece.to_be_bytes(), window.len())
}
