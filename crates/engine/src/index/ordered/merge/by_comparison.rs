//! Merges adjacent runs by comparing their heads. This is the general method, for keys with long common
//! prefixes.
//!
//! Block prefixes and partial keys come from the input runs. The merge reads the log where the order or a
//! fence needs it, and where a block would gain from a longer prefix.
//!
//! Invariant: the outputs have the records of the inputs in order. They omit the records that [`MergeFilter`] drops,
//! and tied records whose segments were removed, which no reader can read. If the order depends on a damaged
//! entry, the merge fails, because a guessed order must not persist.

use std::sync::Arc;

use super::deleted_ranges::DeletedRanges;
use super::filter::MergeFilter;
use super::iterator::{Direction, MergingIterator, RunVersions};
use super::placement::{Destination, Merged, Placement, Placer, Scope};
use super::strategy::{Abort, AbortCheck};
use crate::env::Scratch;
use crate::index::ordered::run::{
    BLOCK, Keys, Missing, PartialKey, Realigner, Run, RunWriter, Separator, shared,
};

/// If this many neighbours in a block have different keys but equal partial keys, the merge tries to read
/// partial keys at a greater depth from the log.
const TIES_MIN: usize = 4;

/// It does the same if all partial keys of a block share this many leading bytes.
const WASTED_MIN: usize = 5;

/// The merge calls its [`AbortCheck`] after this many keys.
const KEYS_PER_CHECK: usize = if cfg!(test) { 16 } else { 1024 };

/// Merges runs, newest first.
pub(crate) fn merge<K: Keys, V: MergeFilter>(
    runs: &[Arc<Run>],
    keys: &K,
    filter: &V,
    scope: Scope,
    abort_check: &AbortCheck<'_, K, V>,
) -> Result<Merged, Abort> {
    let mut iterator =
        MergingIterator::new(Direction::Forward, runs.iter().map(|run| 0..run.len()).enumerate());
    let records = runs.iter().map(|run| run.len()).sum();
    let (mut current, mut history) =
        (Output::new(runs, records, keys.scratch()), Output::new(runs, 0, keys.scratch()));
    let mut placer = Placer::new(runs, scope);
    let deleted = DeletedRanges::after_prefix(current.writer.prefix(), filter);
    let (mut versions, mut done) = (Vec::new(), 0_usize);
    loop {
        done += 1;
        if done.is_multiple_of(KEYS_PER_CHECK) {
            abort_check.check(done)?;
        }
        versions.clear();
        match iterator.next(runs, keys, &mut versions) {
            Err(unreadable) if unreadable.missing == Missing::Damaged => {
                return Err(Abort::Damaged(iterator.run_of(unreadable)));
            }
            Err(unreadable) => iterator.skip(runs, unreadable),
            Ok(()) if versions.is_empty() => {
                return Ok(Merged { current: current.finish(keys), history: history.finish(keys) });
            }
            Ok(()) => {
                if !deleted.is_empty() {
                    current.drop_deleted(&deleted, &mut versions, filter);
                }
                let (mut in_current, mut in_history) = (false, false);
                let only = only(&versions).and_then(|(run, record)| placer.place_without_read(run, record));
                let placements = match &only {
                    Some(placement) => std::slice::from_ref(placement),
                    None => placer.place_versions(versions.iter().flat_map(records_of), filter),
                };
                for placement in placements {
                    let (output, same) = match placement.destination {
                        Destination::Current => (&mut current, &mut in_current),
                        Destination::History => (&mut history, &mut in_history),
                        Destination::Nowhere => continue,
                    };
                    let same = std::mem::replace(same, true);
                    let Placement { run, record, is_permanent, .. } = *placement;
                    output.push(Pick { run, record, same, is_permanent }, keys);
                }
            }
        }
    }
}

fn records_of(taken: &RunVersions) -> impl Iterator<Item = (usize, usize)> + use<> {
    let run = taken.run;
    taken.records.clone().map(move |record| (run, record))
}

/// The run and the record of a key that has only one version.
fn only(versions: &[RunVersions]) -> Option<(usize, usize)> {
    let [taken] = versions else { return None };
    (taken.records.len() == 1).then_some((taken.run, taken.records.start))
}

/// A record that was chosen for the output.
#[derive(Clone, Copy, Debug)]
struct Pick {
    run: usize,
    record: usize,
    /// Whether the record before it has the same key.
    same: bool,
    /// Whether it is a value without a deadline.
    is_permanent: bool,
}

/// The known bytes of a key after the prefix of the new run.
#[derive(Debug, Default)]
struct Known {
    bytes: Vec<u8>,
    /// Whether these bytes are the whole key.
    is_whole: bool,
}

/// An input block that supplies picks.
#[derive(Clone, Copy, Debug)]
struct Origin {
    run: usize,
    block: usize,
    realigner: Realigner,
}

#[derive(Debug)]
struct Output<'a> {
    runs: &'a [Arc<Run>],
    writer: RunWriter,
    /// The records of the next block, and their partial keys.
    picks: Vec<Pick>,
    partial_keys: Vec<PartialKey>,
    /// Their input blocks. The next two fields index this list: by run for its latest block, and by pick.
    origins: Vec<Origin>,
    last_of_run: Vec<usize>,
    origin_of: Vec<usize>,
    /// The last record of the previous block.
    before: Option<(Pick, Known)>,
    first: Known,
}

impl<'a> Output<'a> {
    /// A run of about `records` records.
    fn new(runs: &'a [Arc<Run>], records: usize, scratch: &Scratch) -> Self {
        let prefix = runs.iter().map(|run| &*run.prefix).reduce(|left, right| &left[..shared(left, right)]);
        Self {
            runs,
            writer: RunWriter::new(prefix.unwrap_or_default().into(), records, scratch),
            picks: Vec::with_capacity(BLOCK),
            partial_keys: Vec::with_capacity(BLOCK),
            origins: Vec::new(),
            last_of_run: vec![usize::MAX; runs.len()],
            origin_of: Vec::with_capacity(BLOCK),
            before: None,
            first: Known::default(),
        }
    }

    /// Removes the versions of a key that a range delete hides. They are its oldest versions.
    fn drop_deleted(
        &self,
        deleted: &DeletedRanges,
        versions: &mut Vec<RunVersions>,
        filter: &impl MergeFilter,
    ) {
        let Some(RunVersions { run, records, .. }) = versions.first() else { return };
        let mut known = Known::default();
        self.copy_known(
            Pick { run: *run, record: records.start, same: false, is_permanent: false },
            &mut known,
        );
        if !deleted.may_hold(PartialKey::of(&known.bytes).key_word) {
            return;
        }
        for RunVersions { run, records, .. } in versions.iter_mut() {
            let is_left = |record: &usize| !filter.is_deleted(self.runs[*run].pointer(*record).address());
            let left = records.clone().take_while(is_left).count();
            records.end = records.start + left;
        }
        versions.retain(|taken| !taken.records.is_empty());
    }

    fn push(&mut self, pick: Pick, keys: &impl Keys) {
        self.picks.push(pick);
        if self.picks.len() == BLOCK {
            self.flush(keys);
        }
    }

    fn finish(mut self, keys: &impl Keys) -> Run {
        if !self.picks.is_empty() {
            self.flush(keys);
        }
        self.writer.finish()
    }

    /// Writes the picks as a block.
    fn flush(&mut self, keys: &impl Keys) {
        let prefix_len = self.writer.prefix_len();
        let (first, last) = (self.picks[0], self.picks[self.picks.len() - 1]);
        let mut first_known = std::mem::take(&mut self.first);
        self.copy_known(first, &mut first_known);
        let depth_max = prefix_len + self.writer.block_prefix_max();
        let mut depth = self.common_depth().min(depth_max);
        self.realign(depth);
        let narrow = self.partial_keys[0].shared(self.partial_keys[self.partial_keys.len() - 1]);
        let possible = (depth + narrow).min(depth_max);
        let reach = self.reach().min(possible);
        if reach > depth {
            depth = reach;
            self.realign(depth);
        }
        if (possible - depth >= WASTED_MIN || self.ties() >= TIES_MIN)
            && let Some(deeper) = self.read_deeper(depth, depth_max, keys, &mut first_known)
        {
            depth = deeper;
        }
        let separator = self.separator(first, &mut first_known, keys);
        self.writer.open_block(&first_known.bytes, depth - prefix_len, separator);
        for (pick, partial_key) in self.picks.iter().zip(&self.partial_keys) {
            let pointer = self.runs[pick.run].pointer(pick.record);
            let pointer = pointer.placed(*partial_key, pick.same);
            self.writer.push(*partial_key, if pick.is_permanent { pointer.permanent() } else { pointer });
        }
        self.first = first_known;
        let mut known = self.before.take().map(|(_, known)| known).unwrap_or_default();
        self.copy_known(last, &mut known);
        self.before = Some((last, known));
        self.picks.clear();
    }

    /// Lists the input blocks of the picks. Returns the length of the prefix that all these blocks share.
    fn common_depth(&mut self) -> usize {
        self.origins.clear();
        self.origin_of.clear();
        self.last_of_run.fill(usize::MAX);
        let mut depth = usize::MAX;
        for Pick { run, record, .. } in &self.picks {
            let block = record / BLOCK;
            let known = self.last_of_run[*run];
            if known == usize::MAX || self.origins[known].block != block {
                self.last_of_run[*run] = self.origins.len();
                self.origins.push(Origin { run: *run, block, realigner: Realigner::default() });
                let Origin { run: first_run, block: first_block, .. } = self.origins[0];
                let first = self.runs[first_run].block_prefix(first_block);
                depth = depth.min(first.shared(self.runs[*run].block_prefix(block)));
            }
            self.origin_of.push(self.last_of_run[*run]);
        }
        depth
    }

    /// Realigns the partial keys of all picks to a depth.
    fn realign(&mut self, depth: usize) {
        for origin in &mut self.origins {
            origin.realigner = Realigner::new(self.runs[origin.run].block_prefix(origin.block), depth);
        }
        self.partial_keys.clear();
        for (pick, origin) in self.picks.iter().zip(&self.origin_of) {
            let partial_key = self.runs[pick.run].partial_key(pick.record);
            self.partial_keys.push(self.origins[*origin].realigner.apply(partial_key));
        }
    }

    /// The greatest depth at which all partial keys are known without the log.
    fn reach(&self) -> usize {
        let open = self.picks.iter().filter(|pick| !self.runs[pick.run].partial_key(pick.record).is_whole());
        let block_prefixes = open.map(|pick| self.runs[pick.run].block_prefix(pick.record / BLOCK).len());
        block_prefixes.min().unwrap_or(usize::MAX)
    }

    /// The number of neighbours with different keys but equal partial keys.
    fn ties(&self) -> usize {
        let neighbours = self.partial_keys.windows(2).zip(&self.picks[1..]);
        neighbours.filter(|(pair, pick)| pair[0] == pair[1] && !pair[0].is_whole() && !pick.same).count()
    }

    /// Reads new partial keys after the whole common prefix of the block, and returns its length. Returns
    /// `None` if that is not greater than `depth`, or if a key is unavailable.
    fn read_deeper(
        &mut self,
        depth: usize,
        depth_max: usize,
        keys: &impl Keys,
        first_known: &mut Known,
    ) -> Option<usize> {
        let (first, last) = (self.picks[0], self.picks[self.picks.len() - 1]);
        let mut bytes = Vec::new();
        self.read(first, keys, |key| bytes.extend_from_slice(key))?;
        let deeper = self.read(last, keys, |key| shared(&bytes, key))?.min(depth_max);
        if deeper <= depth {
            return None;
        }
        let picked = self.picks.iter().map(|pick| self.runs[pick.run].pointer(pick.record).address());
        picked.for_each(keys.prefetcher());
        let partial_keys =
            self.picks.iter().map(|pick| self.read(*pick, keys, |key| PartialKey::of(&key[deeper..])));
        self.partial_keys = partial_keys.collect::<Option<_>>()?;
        bytes.drain(..self.writer.prefix_len());
        *first_known = Known { bytes, is_whole: true };
        Some(deeper)
    }

    fn read<R>(&self, pick: Pick, keys: &impl Keys, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
        self.runs[pick.run].key(pick.record, keys, read).ok()
    }

    /// Copies the bytes of a key that its input run stores.
    fn copy_known(&self, pick: Pick, known: &mut Known) {
        let run = &self.runs[pick.run];
        let partial_key = run.partial_key(pick.record);
        known.bytes.clear();
        run.block_prefix(pick.record / BLOCK).write_from(self.writer.prefix_len(), &mut known.bytes);
        known.bytes.extend_from_slice(&partial_key.key_word.to_be_bytes()[..partial_key.len()]);
        known.is_whole = partial_key.is_whole();
    }

    /// Finds where the first key of the block differs from the last key of the previous block. Reads the rest
    /// of the first key if necessary.
    fn separator(&self, first: Pick, first_known: &mut Known, keys: &impl Keys) -> Separator {
        let Some((last, before)) = &self.before else { return Separator::Length(0) };
        let both = shared(&before.bytes, &first_known.bytes);
        let before_ends = both == before.bytes.len();
        if both < first_known.bytes.len() && (!before_ends || before.is_whole) {
            return Separator::Length(both + 1);
        }
        if first.same {
            let length = first_known.bytes.len();
            return if first_known.is_whole { Separator::Length(length) } else { Separator::Unknown };
        }
        let mut key = Vec::new();
        let both = self
            .read(first, keys, |first| key.extend_from_slice(first))
            .and_then(|()| self.read(*last, keys, |last| shared(last, &key)));
        let prefix_len = self.writer.prefix_len();
        match both {
            // Equal keys would have been grouped, so the other case means that a key was corrupted.
            Some(both) if both < key.len() => {
                first_known.bytes.clear();
                first_known.bytes.extend_from_slice(&key[prefix_len..]);
                first_known.is_whole = true;
                Separator::Length(both + 1 - prefix_len)
            }
            _ => Separator::Unknown,
        }
    }
}
