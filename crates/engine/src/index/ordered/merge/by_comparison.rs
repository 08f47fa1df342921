//! Merges adjacent runs by comparing their heads. This is the general method, for keys with long common
//! prefixes.
//!
//! Block prefixes and partial keys come from the input runs. The merge reads the log where the order or a
//! fence needs it, and where a block would gain from a longer prefix.
//!
//! Invariant: the outputs have the records of the inputs in order. They omit the records that [`Keep`] drops,
//! and tied records whose segments were removed, which no reader can read. If the order depends on a damaged
//! entry, the merge fails, because a guessed order must not persist.

use std::sync::Arc;

use super::deleted_ranges::DeletedPieces;
use super::filter::Keep;
use super::iterator::{Contest, Direction, Taken};
use super::placement::{Fate, Goes, Merged, Parting, Scope};
use super::strategy::{Halt, Watch};
use crate::env::Scratch;
use crate::index::ordered::run::{Assembly, BLOCK, Keys, Lens, Missing, Run, Separator, Window, shared};

/// If this many neighbours in a block have different keys but equal partial keys, the merge tries to read
/// partial keys at a greater depth from the log.
const BLURRED_MIN: usize = 4;

/// It does the same if all partial keys of a block share this many leading bytes.
const WASTED_MIN: usize = 5;

/// The merge calls its [`Watch`] after this many keys.
const KEYS_PER_CHECK: usize = if cfg!(test) { 16 } else { 1024 };

/// Merges runs, newest first.
pub(crate) fn merge<K: Keys, V: Keep>(
    runs: &[Arc<Run>],
    keys: &K,
    keep: &V,
    scope: Scope,
    watch: &Watch<'_, K, V>,
) -> Result<Merged, Halt> {
    let mut contest = Contest::new(Direction::Forward, runs.iter().map(|run| 0..run.len()).enumerate());
    let records = runs.iter().map(|run| run.len()).sum();
    let (mut present, mut past) =
        (Weave::new(runs, records, keys.scratch()), Weave::new(runs, 0, keys.scratch()));
    let mut parting = Parting::new(runs, scope);
    let gaps = DeletedPieces::behind(present.assembly.prefix(), keep);
    let (mut versions, mut done) = (Vec::new(), 0_usize);
    loop {
        done += 1;
        if done.is_multiple_of(KEYS_PER_CHECK) {
            watch.check(done)?;
        }
        versions.clear();
        match contest.next(runs, keys, &mut versions) {
            Err(lost) if lost.missing == Missing::Damaged => return Err(Halt::Rotten(contest.run_of(lost))),
            Err(lost) => contest.skip(runs, lost),
            Ok(()) if versions.is_empty() => {
                return Ok(Merged { present: present.finish(keys), past: past.finish(keys) });
            }
            Ok(()) => {
                if !gaps.are_none() {
                    present.leave_out_deleted(&gaps, &mut versions, keep);
                }
                let (mut in_present, mut in_past) = (false, false);
                let only = only(&versions).and_then(|(run, record)| parting.at_once(run, record));
                let fates = match &only {
                    Some(fate) => std::slice::from_ref(fate),
                    None => parting.judge(versions.iter().flat_map(records_of), keep),
                };
                for fate in fates {
                    let (weave, same) = match fate.goes {
                        Goes::Present => (&mut present, &mut in_present),
                        Goes::Past => (&mut past, &mut in_past),
                        Goes::Nowhere => continue,
                    };
                    let same = std::mem::replace(same, true);
                    let Fate { run, record, lasts, .. } = *fate;
                    weave.push(Pick { run, record, same, lasts }, keys);
                }
            }
        }
    }
}

fn records_of(taken: &Taken) -> impl Iterator<Item = (usize, usize)> + use<> {
    let run = taken.run;
    taken.records.clone().map(move |record| (run, record))
}

/// The run and the record of a key that has only one version.
fn only(versions: &[Taken]) -> Option<(usize, usize)> {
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
    lasts: bool,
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
    lens: Lens,
}

#[derive(Debug)]
struct Weave<'a> {
    runs: &'a [Arc<Run>],
    assembly: Assembly,
    /// The records of the next block, and their partial keys.
    picks: Vec<Pick>,
    windows: Vec<Window>,
    /// Their input blocks. The next two fields index this list: by run for its latest block, and by pick.
    origins: Vec<Origin>,
    last_of_run: Vec<usize>,
    origin_of: Vec<usize>,
    /// The last record of the previous block.
    before: Option<(Pick, Known)>,
    first: Known,
}

impl<'a> Weave<'a> {
    /// A run of about `records` records.
    fn new(runs: &'a [Arc<Run>], records: usize, scratch: &Scratch) -> Self {
        let prefix = runs.iter().map(|run| &*run.prefix).reduce(|left, right| &left[..shared(left, right)]);
        Self {
            runs,
            assembly: Assembly::new(prefix.unwrap_or_default().into(), records, scratch),
            picks: Vec::with_capacity(BLOCK),
            windows: Vec::with_capacity(BLOCK),
            origins: Vec::new(),
            last_of_run: vec![usize::MAX; runs.len()],
            origin_of: Vec::with_capacity(BLOCK),
            before: None,
            first: Known::default(),
        }
    }

    /// Removes the versions of a key that a range delete hides. They are its oldest versions.
    fn leave_out_deleted(&self, gaps: &DeletedPieces, versions: &mut Vec<Taken>, keep: &impl Keep) {
        let Some(Taken { run, records, .. }) = versions.first() else { return };
        let mut known = Known::default();
        self.know(Pick { run: *run, record: records.start, same: false, lasts: false }, &mut known);
        if !gaps.may_hold(Window::of(&known.bytes).piece) {
            return;
        }
        for Taken { run, records, .. } in versions.iter_mut() {
            let is_left = |record: &usize| !keep.is_deleted(self.runs[*run].cell(*record).address());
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
        self.assembly.finish()
    }

    /// Writes the picks as a block.
    fn flush(&mut self, keys: &impl Keys) {
        let prefix_len = self.assembly.prefix_len();
        let (first, last) = (self.picks[0], self.picks[self.picks.len() - 1]);
        let mut first_known = std::mem::take(&mut self.first);
        self.know(first, &mut first_known);
        let place_max = prefix_len + self.assembly.stem_max();
        let mut place = self.common_place().min(place_max);
        self.look_from(place);
        let narrow = self.windows[0].shared(self.windows[self.windows.len() - 1]);
        let possible = (place + narrow).min(place_max);
        let reach = self.reach().min(possible);
        if reach > place {
            place = reach;
            self.look_from(place);
        }
        if (possible - place >= WASTED_MIN || self.blurred() >= BLURRED_MIN)
            && let Some(deeper) = self.read_anew(place, place_max, keys, &mut first_known)
        {
            place = deeper;
        }
        let separator = self.separator(first, &mut first_known, keys);
        self.assembly.open_block(&first_known.bytes, place - prefix_len, separator);
        for (pick, window) in self.picks.iter().zip(&self.windows) {
            let cell = self.runs[pick.run].cell(pick.record);
            let cell = cell.placed(*window, pick.same);
            self.assembly.push(*window, if pick.lasts { cell.lasting() } else { cell });
        }
        self.first = first_known;
        let mut known = self.before.take().map(|(_, known)| known).unwrap_or_default();
        self.know(last, &mut known);
        self.before = Some((last, known));
        self.picks.clear();
    }

    /// Lists the input blocks of the picks. Returns the length of the prefix that all these blocks share.
    fn common_place(&mut self) -> usize {
        self.origins.clear();
        self.origin_of.clear();
        self.last_of_run.fill(usize::MAX);
        let mut place = usize::MAX;
        for Pick { run, record, .. } in &self.picks {
            let block = record / BLOCK;
            let known = self.last_of_run[*run];
            if known == usize::MAX || self.origins[known].block != block {
                self.last_of_run[*run] = self.origins.len();
                self.origins.push(Origin { run: *run, block, lens: Lens::default() });
                let Origin { run: first_run, block: first_block, .. } = self.origins[0];
                let first = self.runs[first_run].stem(first_block);
                place = place.min(first.shared(self.runs[*run].stem(block)));
            }
            self.origin_of.push(self.last_of_run[*run]);
        }
        place
    }

    /// Realigns the partial keys of all picks to a depth.
    fn look_from(&mut self, place: usize) {
        for origin in &mut self.origins {
            origin.lens = Lens::new(self.runs[origin.run].stem(origin.block), place);
        }
        self.windows.clear();
        for (pick, origin) in self.picks.iter().zip(&self.origin_of) {
            let window = self.runs[pick.run].window(pick.record);
            self.windows.push(self.origins[*origin].lens.apply(window));
        }
    }

    /// The greatest depth at which all partial keys are known without the log.
    fn reach(&self) -> usize {
        let open = self.picks.iter().filter(|pick| !self.runs[pick.run].window(pick.record).is_whole());
        let stems = open.map(|pick| self.runs[pick.run].stem(pick.record / BLOCK).len());
        stems.min().unwrap_or(usize::MAX)
    }

    /// The number of neighbours with different keys but equal partial keys.
    fn blurred(&self) -> usize {
        let neighbours = self.windows.windows(2).zip(&self.picks[1..]);
        neighbours.filter(|(pair, pick)| pair[0] == pair[1] && !pair[0].is_whole() && !pick.same).count()
    }

    /// Reads new partial keys after the whole common prefix of the block, and returns its length. Returns
    /// `None` if that is not greater than `place`, or if a key is unavailable.
    fn read_anew(
        &mut self,
        place: usize,
        place_max: usize,
        keys: &impl Keys,
        first_known: &mut Known,
    ) -> Option<usize> {
        let (first, last) = (self.picks[0], self.picks[self.picks.len() - 1]);
        let mut bytes = Vec::new();
        self.read(first, keys, |key| bytes.extend_from_slice(key))?;
        let deeper = self.read(last, keys, |key| shared(&bytes, key))?.min(place_max);
        if deeper <= place {
            return None;
        }
        let picked = self.picks.iter().map(|pick| self.runs[pick.run].cell(pick.record).address());
        picked.for_each(keys.toucher());
        let windows = self.picks.iter().map(|pick| self.read(*pick, keys, |key| Window::of(&key[deeper..])));
        self.windows = windows.collect::<Option<_>>()?;
        bytes.drain(..self.assembly.prefix_len());
        *first_known = Known { bytes, is_whole: true };
        Some(deeper)
    }

    fn read<R>(&self, pick: Pick, keys: &impl Keys, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
        self.runs[pick.run].key(pick.record, keys, read).ok()
    }

    /// Copies the bytes of a key that its input run stores.
    fn know(&self, pick: Pick, known: &mut Known) {
        let run = &self.runs[pick.run];
        let window = run.window(pick.record);
        known.bytes.clear();
        run.stem(pick.record / BLOCK).write_from(self.assembly.prefix_len(), &mut known.bytes);
        known.bytes.extend_from_slice(&window.piece.to_be_bytes()[..window.len()]);
        known.is_whole = window.is_whole();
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
        let prefix_len = self.assembly.prefix_len();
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
