//! Serves the large sections of a checkpoint to the index, and verifies each part as it hands it out.
//!
//! An open does not read these sections. The index asks [`IndexSource`] for a part when it first needs it:
//!
//! - Through [`Groups`], it asks for a group of pages of the hash index. Each group is one checksummed chunk
//!   of the file.
//! - Through [`Runs`], it asks for the sorted runs of one key space.
//!
//! If the part is damaged, the source builds a [replacement](super::replacement) from the log, and serves the
//! part from there. It keeps the replacement for later requests.
//!
//! Invariant: the index gets no damaged byte. If the log is damaged too, the store fails before the index
//! learns of the loss.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::replacement::Replacement;
use crate::env::Helpers;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, Result};
use crate::format::checkpoint::SectionKind;
use crate::format::space::Space;
use crate::index::{Entries, GroupBuilder, Groups, Run, Runs, TableHeader};
use crate::log::checkpoint::reader::CheckpointFile;
use crate::maintenance::mapped_runs::{SPACES, runs_of_checkpoint};
use crate::open::directory::with_advice;
use crate::state::log_entries::LogEntries;

/// The hash index and the runs in a checkpoint.
#[derive(Debug)]
pub(in crate::open) struct IndexSource {
    pub(in crate::open) file: Arc<CheckpointFile>,
    /// The size and the state of the hash table.
    pub(super) header: TableHeader,
    /// The position of the hash index in the file's table of sections.
    hash_section: usize,
    /// The random number with which the hash index mixes its hashes.
    pub(super) secret: u64,
    /// Reads the entries of the log, for a replacement.
    pub(super) entries: LogEntries,
    /// The threads that may help to verify long sections.
    pub(super) helpers: Helpers,
    /// `None` until a damaged part is found.
    replacement: Mutex<Option<Replacement>>,
    /// Whether the index has all its runs, so that a replacement need not keep any. Accessed only under the
    /// lock of `replacement`, so relaxed ordering is enough.
    are_runs_loaded: AtomicBool,
}

impl IndexSource {
    /// Returns `None` if the file's table of sections contradicts itself or the header of the file.
    pub(super) fn new(
        file: Arc<CheckpointFile>,
        secret: u64,
        entries: LogEntries,
        helpers: Helpers,
    ) -> Option<Self> {
        let (state, len) = file.header.slots;
        let header = TableHeader { state, len };
        let hash_section = file.of_kind(SectionKind::Slots).next()?;
        let sections = &file.table.sections;
        let has_chunk_per_group = header.groups()? == sections[hash_section].chunks.len() as u64;
        // `shape[0]` is the number of records in a run, and each record takes at least a byte.
        let is_consistent =
            has_chunk_per_group && sections.iter().all(|section| section.shape[0] <= section.length);
        is_consistent.then_some(Self {
            file,
            header,
            hash_section,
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

    /// The bytes of a group in the file; `None` if they are damaged.
    fn intact_group(&self, number: u64) -> Option<Bytes> {
        let bytes = self.file.chunk(self.hash_section, usize::try_from(number).ok()?)?;
        self.header.is_group(number, &bytes).then_some(bytes)
    }

    fn damaged_groups(&self) -> impl Iterator<Item = u64> {
        let groups = self.file.table.sections[self.hash_section].chunks.len() as u64;
        (0..groups).filter(|group| self.intact_group(*group).is_none())
    }

    /// Notes that the checkpoint is damaged, and calls `take_part` to get the part from the replacement.
    ///
    /// If an earlier replacement lacks the part, this builds a new one, because damage can spread. If that
    /// fails, the whole store fails, and the result is `None`.
    #[cold]
    fn replace<T>(&self, take_part: impl Fn(&mut Replacement) -> Option<T>) -> Option<T> {
        self.file.note_damage(0);
        // `scratch` records the loss of any part of the index, and passes it on to the store.
        let scratch = self.entries.scratch();
        let mut replacement = self.replacement();
        scratch.check().ok()?;
        if let Some(part) = replacement.as_mut().and_then(&take_part) {
            return Some(part);
        }
        let taken = self.build_replacement().and_then(|built| {
            let changed = || Error::damaged(&self.file.path, 0, "the file has changed; open the store again");
            take_part(replacement.insert(built)).ok_or_else(changed)
        });
        match taken {
            Ok(part) => Some(part),
            Err(error) => {
                scratch.report(error);
                None
            }
        }
    }

    /// Builds a replacement for all groups that are damaged now. The caller holds the lock of `replacement`.
    fn build_replacement(&self) -> Result<Replacement> {
        let groups = GroupBuilder::new(self.secret, self.header, self.damaged_groups());
        let mut built = Replacement::build(&self.file, &self.entries, groups).map_err(with_advice)?;
        if self.are_runs_loaded.load(Ordering::Relaxed) {
            built.free_runs();
        }
        Ok(built)
    }

    /// Whether all groups are valid. Reads the section as a whole, which takes fewer and longer requests.
    fn are_groups_intact(&self) -> bool {
        let Some(mut unchecked) = self.file.section(self.hash_section, self.helpers) else { return false };
        let chunks = &self.file.table.sections[self.hash_section].chunks;
        for (number, chunk) in (0..).zip(chunks.iter()) {
            let Ok(length) = usize::try_from(chunk.length()) else { return false };
            let Some(group) = unchecked.split_off(..length) else { return false };
            if !self.header.is_group(number, group) {
                return false;
            }
        }
        true
    }

    /// The runs of a space in the file; `None` if any of them is damaged.
    fn intact_runs(&self, space: Space) -> Option<Vec<Run>> {
        let kind = kind_of(space);
        let is_intact = self.file.of_kind(kind).all(|section| self.file.verify(section, self.helpers));
        if is_intact { runs_of_checkpoint(&self.file, kind) } else { None }
    }
}

/// The kind of the sections that hold the runs of `space`. `SPACES` lists every space but that of the system
/// entries.
fn kind_of(space: Space) -> SectionKind {
    SPACES.iter().find(|(listed, _)| *listed == space).map_or(SectionKind::SystemRun, |(_, kind)| *kind)
}

impl Groups for IndexSource {
    fn group(&self, number: u64) -> Option<Bytes> {
        self.intact_group(number).or_else(|| self.replace(|replacement| replacement.group(number)))
    }

    fn will_read(&self, number: u64) {
        if let Ok(chunk) = usize::try_from(number) {
            self.file.will_read(self.hash_section, chunk);
        }
    }

    fn before_cold_read(&self, address: usize) {
        self.file.before_cold_read(address);
    }

    fn verify(&self) {
        if !self.are_groups_intact() {
            // Builds a replacement unless there is one, and takes no part from it.
            self.replace(|_| Some(()));
        }
        // The index loads all its runs before it calls this.
        let mut replacement = self.replacement();
        self.are_runs_loaded.store(true, Ordering::Relaxed);
        if let Some(replacement) = &mut *replacement {
            replacement.free_runs();
        }
    }
}

impl Runs for IndexSource {
    fn lengths(&self, space: Space) -> Vec<usize> {
        let sections = &self.file.table.sections;
        let record_counts = self.file.of_kind(kind_of(space)).map(|section| sections[section].shape[0]);
        record_counts.map(|count| usize::try_from(count).expect("the file is mapped as a whole")).collect()
    }

    fn load(&self, space: Space) -> Vec<Run> {
        let Some(runs) = self.intact_runs(space) else {
            return Vec::from_iter(self.replace(|replacement| replacement.take_run(space)));
        };
        // The file has served this space, so the run in a replacement only takes memory.
        if let Some(replacement) = &mut *self.replacement() {
            drop(replacement.take_run(space));
        }
        runs
    }
}
