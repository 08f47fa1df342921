//! Serves the large sections of a checkpoint to the index, and verifies each part as it hands it out.
//!
//! Invariant: the index gets no damaged byte. A [replacement](super::replacement) from the log takes the place
//! of a damaged part. If the log is damaged too, the store fails before the index learns of the loss.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::replacement::Replacement;
use crate::env::Helpers;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Error;
use crate::format::checkpoint::SectionKind;
use crate::format::space::Space;
use crate::index::{Entries, GroupBuilder, Groups, Run, Runs, TableHeader};
use crate::log::checkpoint::reader::CheckpointFile;
use crate::maintenance::mapped_runs::{SPACES, runs_of_checkpoint};
use crate::open::load::with_advice;
use crate::state::log_entries::LogEntries;

/// The hash index and the runs in a checkpoint.
#[derive(Debug)]
pub(in crate::open) struct IndexSource {
    pub(in crate::open) file: Arc<CheckpointFile>,
    pub(super) header: TableHeader,
    /// The section of the hash index.
    slots: usize,
    pub(super) secret: u64,
    pub(super) entries: LogEntries,
    pub(super) helpers: Helpers,
    replacement: Mutex<Option<Replacement>>,
    /// Whether the index has all its runs. The lock of `replacement` orders its accesses.
    are_runs_loaded: AtomicBool,
}

impl IndexSource {
    /// Returns `None` if the table of the file contradicts itself or the head.
    pub(super) fn new(
        file: Arc<CheckpointFile>,
        secret: u64,
        entries: LogEntries,
        helpers: Helpers,
    ) -> Option<Self> {
        let (state, len) = file.head.slots;
        let header = TableHeader { state, len };
        let slots = file.of_kind(SectionKind::Slots).next()?;
        let sections = &file.table.sections;
        let is_consistent = header.groups()? == sections[slots].chunks.len() as u64
            && sections.iter().all(|section| section.shape[0] <= section.length);
        is_consistent.then_some(Self {
            file,
            header,
            slots,
            secret,
            entries,
            helpers,
            replacement: Mutex::default(),
            are_runs_loaded: AtomicBool::new(false),
        })
    }

    fn replacement(&self) -> MutexGuard<'_, Option<Replacement>> {
        self.replacement.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn intact_group(&self, number: u64) -> Option<Bytes> {
        let bytes = self.file.chunk(self.slots, usize::try_from(number).ok()?)?;
        self.header.is_group(number, &bytes).then_some(bytes)
    }

    fn damaged_groups(&self) -> impl Iterator<Item = u64> {
        let groups = self.file.table.sections[self.slots].chunks.len() as u64;
        (0..groups).filter(|group| self.intact_group(*group).is_none())
    }

    /// Takes a part of the replacement. Builds a new one if it lacks the part, because damage can spread. If that
    /// fails, the store fails.
    #[cold]
    fn replace<T>(&self, part: impl Fn(&mut Replacement) -> Option<T>) -> Option<T> {
        self.file.note_damage(0);
        let scratch = self.entries.scratch();
        let mut replacement = self.replacement();
        scratch.check().ok()?;
        if let Some(part) = replacement.as_mut().and_then(&part) {
            return Some(part);
        }
        let groups = GroupBuilder::new(self.secret, self.header, self.damaged_groups());
        let built = Replacement::build(&self.file, &self.entries, groups).map_err(with_advice);
        let taken = built.and_then(|mut built| {
            if self.are_runs_loaded.load(Ordering::Relaxed) {
                built.free_runs();
            }
            let changed = || Error::damaged(&self.file.path, 0, "the file has changed; open the store again");
            part(replacement.insert(built)).ok_or_else(changed)
        });
        match taken {
            Ok(part) => Some(part),
            Err(error) => {
                scratch.report(error);
                None
            }
        }
    }

    /// Whether all groups are valid. Reads them in long requests.
    fn are_groups_intact(&self) -> bool {
        let Some(mut rest) = self.file.section(self.slots, self.helpers) else { return false };
        (0..).zip(self.file.table.sections[self.slots].chunks.iter()).all(|(number, chunk)| {
            let group = usize::try_from(chunk.length()).ok().and_then(|length| rest.split_off(..length));
            group.is_some_and(|bytes| self.header.is_group(number, bytes))
        })
    }

    fn intact_runs(&self, space: Space) -> Option<Vec<Run>> {
        let kind = kind_of(space);
        let is_intact = self.file.of_kind(kind).all(|section| self.file.verify(section, self.helpers));
        if is_intact { runs_of_checkpoint(&self.file, kind) } else { None }
    }
}

fn kind_of(space: Space) -> SectionKind {
    SPACES.iter().find(|(large, _)| *large == space).map_or(SectionKind::SystemRun, |(_, kind)| *kind)
}

impl Groups for IndexSource {
    fn group(&self, number: u64) -> Option<Bytes> {
        self.intact_group(number).or_else(|| self.replace(|replacement| replacement.group(number)))
    }

    fn will_read(&self, number: u64) {
        if let Ok(chunk) = usize::try_from(number) {
            self.file.will_read(self.slots, chunk);
        }
    }

    fn before_cold_read(&self, address: usize) {
        self.file.before_cold_read(address);
    }

    fn verify(&self) {
        if !self.are_groups_intact() {
            self.replace(|_| Some(()));
        }
        let mut replacement = self.replacement();
        self.are_runs_loaded.store(true, Ordering::Relaxed);
        if let Some(replacement) = &mut *replacement {
            replacement.free_runs();
        }
    }
}

impl Runs for IndexSource {
    fn lengths(&self, space: Space) -> Vec<usize> {
        let records =
            self.file.of_kind(kind_of(space)).map(|section| self.file.table.sections[section].shape[0]);
        records.map(|records| usize::try_from(records).expect("the file is mapped as a whole")).collect()
    }

    fn load(&self, space: Space) -> Vec<Run> {
        let Some(runs) = self.intact_runs(space) else {
            return Vec::from_iter(self.replace(|replacement| replacement.take_run(space)));
        };
        if let Some(replacement) = &mut *self.replacement() {
            drop(replacement.take_run(space));
        }
        runs
    }
}
