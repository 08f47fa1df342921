//! Merges adjacent runs, and chooses the method.
//!
//! [`by_sorting`] sorts partial keys as numbers, and [`by_comparison`] compares the heads of the runs. Both
//! read the log in key order where partial keys tie. With paths as keys, or after many overwrites, those
//! reads may go to the disk. The merge then starts again and copies the keys: it reads every entry once, in
//! log order, and sorts the copies with a [`Sorter`].
//!
//! Invariant: all methods keep the same versions, except that each may omit records whose segments were
//! removed.

use std::cell::Cell;
use std::sync::Arc;

use super::filter::{MergeFilter, SeenBy};
use super::placement::{Destination, Merged, Placer, Scope};
use super::{by_comparison, by_sorting};
use crate::format::address::Address;
use crate::format::bytes::{length_u64, put_varint, take_varint};
use crate::index::ordered::run::{Keys, Missing, RecordKind, Run, RunBuilder};
use crate::index::ordered::sort::{Item, Sorted, Sorter};

/// Copying a key takes as long as this many bytes of random disk reads: a page for one record in 25.
const COPY_BYTES: u64 = 160;
/// The bytes for each record that do not count as random reads. The runs themselves may be on the disk, and
/// readahead covers them.
const RUN_BYTES: u64 = 32;
/// About the most space that the copies of a record take while their arrays grow.
const SPACE_BYTES: u64 = 128;

/// Why a merge ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    /// Too many partial keys tie for a sort of numbers.
    TooManyTies,
    /// The merge reads too much from the disk.
    TooManyReads,
    /// The order depends on a damaged entry in the run with this number.
    Damaged(usize),
    /// See [`MergeFilter::is_stopped`]. A damaged run stops the merge too, and the store with it.
    Stopped,
}

/// Merges runs, newest first. Fails only with [`Abort::Damaged`] or [`Abort::Stopped`].
pub(crate) fn merge(
    runs: &[Arc<Run>],
    keys: &impl Keys,
    filter: &impl MergeFilter,
    scope: Scope,
) -> Result<Merged, Abort> {
    // The methods rely on sorted inputs, and damage may also arrive while they run.
    verify(runs, keys)?;
    let merged = by_best_method(runs, keys, filter, scope)?;
    verify(runs, keys)?;
    Ok(merged)
}

fn verify(runs: &[Arc<Run>], keys: &impl Keys) -> Result<(), Abort> {
    if runs.iter().all(|run| run.is_intact()) {
        return Ok(());
    }
    keys.scratch().report_damage();
    Err(Abort::Stopped)
}

fn by_best_method(
    runs: &[Arc<Run>],
    keys: &impl Keys,
    filter: &impl MergeFilter,
    scope: Scope,
) -> Result<Merged, Abort> {
    let (records, tuning) = (runs.iter().map(|run| run.len()).sum(), keys.tuning());
    let in_place = |may_be_cold: bool| {
        let abort_check = || AbortCheck::new(keys, filter, may_be_cold.then_some(records));
        let sorted = if (tuning.tries_sorting)(records) {
            by_sorting::merge(runs, keys, filter, scope, &abort_check())
        } else {
            Err(Abort::TooManyTies)
        };
        match sorted {
            Err(Abort::TooManyTies) => by_comparison::merge(runs, keys, filter, scope, &abort_check()),
            merged => merged,
        }
    };
    match in_place(records >= tuning.slice_records) {
        Err(Abort::TooManyReads) if keys.scratch().has_space_for(length_u64(records) * SPACE_BYTES) => {
            match by_copies(runs, keys, filter, scope) {
                // The other methods may not need the damaged key.
                Err(Abort::Damaged(_)) => in_place(false),
                merged => merged,
            }
        }
        Err(Abort::TooManyReads) => in_place(false),
        merged => merged,
    }
}

/// Decides when a merge must give up.
#[derive(Debug)]
pub(crate) struct AbortCheck<'a, K, V> {
    keys: &'a K,
    filter: &'a V,
    /// If disk reads are counted: the number of records, and the bytes that the thread had read before the
    /// merge.
    baseline: Option<(u64, u64)>,
}

impl<'a, K: Keys, V: MergeFilter> AbortCheck<'a, K, V> {
    /// Counts the disk reads only if `records` is given.
    fn new(keys: &'a K, filter: &'a V, records: Option<usize>) -> Self {
        Self { keys, filter, baseline: records.map(|records| (length_u64(records), keys.disk_bytes())) }
    }

    /// Fails if the merge must end after `done` records. Costs a system call.
    pub(crate) fn check(&self, done: usize) -> Result<(), Abort> {
        check_stopped(self.filter)?;
        let (Some((records, before)), done) = (self.baseline, length_u64(done)) else { return Ok(()) };
        // Copying starts over with all records, so it must save more than that on the remaining ones.
        let scattered = self.keys.disk_bytes().saturating_sub(before + records * RUN_BYTES);
        let is_cold =
            (scattered / done.max(1)).saturating_mul(records.saturating_sub(done)) > records * COPY_BYTES;
        if is_cold { Err(Abort::TooManyReads) } else { Ok(()) }
    }
}

fn check_stopped(filter: &impl MergeFilter) -> Result<(), Abort> {
    if filter.is_stopped() { Err(Abort::Stopped) } else { Ok(()) }
}

/// A record of one of the runs.
#[derive(Clone, Copy, Debug)]
struct Record {
    run: usize,
    number: usize,
    verdicts: Verdicts,
}

/// The answers of [`MergeFilter`] for a version, cached while its entry was in memory. `None` means: ask again.
#[derive(Clone, Copy, Debug, Default)]
struct Verdicts {
    replaces: Option<SeenBy>,
    ended: Option<SeenBy>,
    is_permanent: bool,
    is_deleted: bool,
}

const SEEN_BY: [Option<SeenBy>; 4] = [Some(SeenBy::Nobody), Some(SeenBy::Older), Some(SeenBy::Current), None];

impl Item for Record {
    /// Versions come newest first, within a run and across the list.
    fn rank(&self) -> impl Ord + use<> {
        (self.run, self.number)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let Verdicts { replaces, ended, is_permanent, is_deleted } = self.verdicts;
        let code = |seen_by: Option<SeenBy>| seen_by.map_or(3, |seen_by| seen_by as u8);
        out.push(code(replaces) | code(ended) << 2 | u8::from(is_permanent) << 4 | u8::from(is_deleted) << 5);
        put_varint(out, length_u64(self.run));
        put_varint(out, length_u64(self.number));
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let bits = usize::from(*bytes.split_off_first()?);
        let (replaces, ended) = (SEEN_BY[bits & 3], SEEN_BY[bits >> 2 & 3]);
        let verdicts =
            Verdicts { replaces, ended, is_permanent: bits & 1 << 4 != 0, is_deleted: bits & 1 << 5 != 0 };
        let mut number = || usize::try_from(take_varint(bytes, 10)?).ok();
        Some(Self { run: number()?, number: number()?, verdicts })
    }
}

/// The key of a record, or `None` if its segment was removed.
fn unless_gone<R>(key: Result<R, Missing>, record: &Record) -> Result<Option<R>, Abort> {
    match key {
        Ok(key) => Ok(Some(key)),
        Err(Missing::Gone) => Ok(None),
        Err(Missing::Damaged) => Err(Abort::Damaged(record.run)),
    }
}

fn by_copies(
    runs: &[Arc<Run>],
    keys: &impl Keys,
    filter: &impl MergeFilter,
    scope: Scope,
) -> Result<Merged, Abort> {
    let copies = copy_keys(runs, keys, filter)?;
    let mut current = RunBuilder::new(copies.prefix(), copies.len(), keys.scratch());
    let mut history = RunBuilder::new(copies.prefix(), 0, keys.scratch());
    let mut placer = Placer::new(runs, scope);
    let mut place = |key: &[u8], versions: &[Record]| {
        let cached = CachedFilter { runs, versions, filter, last: Cell::new(0) };
        for placement in
            placer.place_versions(versions.iter().map(|record| (record.run, record.number)), &cached)
        {
            let (pointer, run) = (runs[placement.run].pointer(placement.record), &runs[placement.run]);
            let record_kind =
                if placement.is_permanent { RecordKind::Value } else { run.record_kind(placement.record) };
            match placement.destination {
                Destination::Current => current.push(key, pointer.address(), record_kind),
                Destination::History => history.push(key, pointer.address(), record_kind),
                Destination::Nowhere => {}
            }
        }
    };
    let (mut last, mut versions) = (Vec::new(), Vec::new());
    let key_of =
        |record: &Record| unless_gone(runs[record.run].key(record.number, keys, <[u8]>::to_vec), record);
    copies.merge(key_of, |key, record| {
        if key != last {
            place(&last, &versions);
            versions.clear();
            key.clone_into(&mut last);
        }
        versions.extend((!record.verdicts.is_deleted).then_some(record));
        check_stopped(filter)
    })?;
    place(&last, &versions);
    Ok(Merged { current: current.finish(), history: history.finish() })
}

/// Reads the entries of all records in the order of their addresses.
fn copy_keys(
    runs: &[Arc<Run>],
    keys: &impl Keys,
    filter: &impl MergeFilter,
) -> Result<Sorted<Record>, Abort> {
    let records: usize = runs.iter().map(|run| run.len()).sum();
    let mut by_address = Sorter::new(12 * records, keys.scratch());
    for (run, source) in runs.iter().enumerate() {
        for (number, address) in source.addresses().enumerate() {
            by_address
                .push(&address.get().to_be_bytes(), Record { run, number, verdicts: Verdicts::default() });
            check_stopped(filter)?;
        }
    }
    let by_address = by_address.finish();
    let mut by_key = Sorter::new(32 * records, keys.scratch());
    let has_ranges = filter.deleted_ranges().next().is_some();
    let copy = |(address, record): (Address, Record)| {
        let mut push = |address, key: &[u8]| {
            let (ended, is_deleted) = (filter.ended(address), has_ranges && filter.is_deleted(address));
            let (ended, is_permanent) =
                (ended.map(|(seen_by, _)| seen_by), ended.is_some_and(|(_, is_permanent)| is_permanent));
            let verdicts = Verdicts { replaces: filter.replaces(address), ended, is_permanent, is_deleted };
            by_key.push(key, Record { verdicts, ..record });
        };
        // The record is read again only if its entry has moved meanwhile.
        let pushed = keys.key(address, |key| push(address, key)).or_else(|_| {
            let run = &runs[record.run];
            run.key(record.number, keys, |key| push(run.pointer(record.number).address(), key))
        });
        unless_gone(pushed, &record).and_then(|_| check_stopped(filter))
    };
    let mut prefetch = keys.prefetcher();
    let request = |address: &[u8], record| {
        let address =
            Address::new(u64::from_be_bytes(address.try_into().expect("the sort key is an address")));
        prefetch(address);
        (address, record)
    };
    by_address.merge_ahead(request, copy)?;
    Ok(by_key.finish())
}

/// A merge filter that answers from the cached verdicts of the versions of one key.
struct CachedFilter<'a, V> {
    runs: &'a [Arc<Run>],
    versions: &'a [Record],
    filter: &'a V,
    last: Cell<usize>,
}

impl<V> CachedFilter<'_, V> {
    /// The queries go through the versions in order, forward and then backward. So the search starts at the
    /// last answer, and a key with many versions costs no more than many keys.
    fn of(&self, address: Address) -> Verdicts {
        let (last, count) = (self.last.get(), self.versions.len());
        let outward = (0..count).flat_map(|step| [last.checked_add(step), last.checked_sub(step)]).flatten();
        let is_there = |record: &Record| self.runs[record.run].pointer(record.number).address() == address;
        let found = outward.filter(|at| *at < count).find(|at| is_there(&self.versions[*at]));
        found.inspect(|at| self.last.set(*at)).map(|at| self.versions[at].verdicts).unwrap_or_default()
    }
}

impl<V: MergeFilter> MergeFilter for CachedFilter<'_, V> {
    fn superseded(&self, newer: Address, older: Address) -> SeenBy {
        self.of(newer).replaces.unwrap_or_else(|| self.filter.superseded(newer, older))
    }

    fn ended(&self, address: Address) -> Option<(SeenBy, bool)> {
        let Verdicts { ended, is_permanent, .. } = self.of(address);
        ended.map(|seen_by| (seen_by, is_permanent)).or_else(|| self.filter.ended(address))
    }
}
