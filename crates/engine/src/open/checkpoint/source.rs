//! Serves the large sections of a checkpoint to the index, and verifies each part at its first use.
//!
//! Invariant: the index gets no damaged byte. A [replacement](super::replacement) from the log takes the place
//! of a damaged part. If the log is damaged too, the store fails before the index learns of the loss.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::replacement::Replacement;
use crate::env::Helpers;
use crate::env::lock::OnceLock;
use crate::error::{Error, Result};
use crate::format::checkpoint::SectionKind;
use crate::format::space::Space;
use crate::index::{GroupBuilder, Groups, Run, Runs, TableHeader};
use crate::log::checkpoint::reader::CheckpointFile;
use crate::maintenance::mapped_runs::{SPACES, runs_of_checkpoint};
use crate::open::load::with_advice;
use crate::state::log_entries::LogEntries;
use crate::state::store_state::StoreState;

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
    replacement: OnceLock<Result<Replacement>>,
    store: OnceLock<Weak<StoreState>>,
}

impl IndexSource {
    /// Returns `None` if the table of the file contradicts itself or the head.
    pub(super) fn new(
        file: Arc<CheckpointFile>,
        secret: u64,
        entries: LogEntries,
        helpers: Helpers,
    ) -> Option<Self> {
        let header = TableHeader { state: file.head.slots.0, len: file.head.slots.1 };
        let (slots, sections) = (file.of_kind(SectionKind::Slots).next()?, &file.table.sections);
        let is_consistent = header.groups()? == sections[slots].chunks.len() as u64
            && sections.iter().all(|section| section.shape[0] <= section.length);
        let (replacement, store) = (OnceLock::new(), OnceLock::new());
        is_consistent.then_some(Self { file, header, slots, secret, entries, helpers, replacement, store })
    }

    /// Reports later losses to this store. Fails if the open has met one.
    pub(in crate::open) fn attach(&self, store: &Arc<StoreState>) -> Result<()> {
        self.store.get_or_init(|| Arc::downgrade(store));
        self.replacement.get().and_then(|built| built.as_ref().err()).cloned().map_or(Ok(()), Err)
    }

    fn intact_group(&self, number: u64) -> Option<Bytes> {
        self.file
            .chunk(self.slots, usize::try_from(number).ok()?)
            .filter(|bytes| self.header.is_group(number, bytes))
    }

    fn damaged_groups(&self) -> impl Iterator<Item = u64> {
        (0..self.file.table.sections[self.slots].chunks.len() as u64)
            .filter(|group| self.intact_group(*group).is_none())
    }

    /// Takes a part of the replacement, which the first caller builds. Without that part, the store fails.
    #[cold]
    fn replace<T>(&self, part: impl FnOnce(&Replacement) -> Option<T>) -> Option<T> {
        self.file.note_damage(0);
        let built = self.replacement.get_or_init(|| {
            let groups = GroupBuilder::new(self.secret, self.header, self.damaged_groups());
            Replacement::build(&self.file, &self.entries, groups).map_err(with_advice)
        });
        let part = built.as_ref().ok().and_then(part);
        if part.is_none()
            && let Some(store) = self.store.get().and_then(Weak::upgrade)
        {
            let changed = || Error::damaged(&self.file.path, 0, "the file has changed; open the store again");
            store.lifecycle.fail(built.as_ref().err().cloned().unwrap_or_else(changed));
        }
        part
    }

    /// Frees the new run of a space whose runs are loaded.
    fn free_replacement(&self, space: Space) {
        if let Some(Ok(replacement)) = self.replacement.get() {
            replacement.take_run(space);
        }
    }

    fn intact_runs(&self, space: Space) -> Option<Vec<Run>> {
        let (file, kind) = (&self.file, kind_of(space));
        let is_intact = file.of_kind(kind).all(|section| file.verify(section, self.helpers));
        let runs = is_intact.then(|| runs_of_checkpoint(file, kind))??;
        // Records from older releases lack the flag for values without a deadline. If no key has a deadline,
        // merges need not read the log to find out.
        let pairs =
            |kind| file.of_kind(kind).next().map_or(0, |section| file.table.sections[section].length / 16);
        let is_named = matches!(space, Space::Named | Space::NamedHashes);
        let has_deadlines =
            pairs(SectionKind::Deadlines) > 0 || (is_named && pairs(SectionKind::NamedDeadlines) > 1);
        Some(if has_deadlines { runs } else { runs.into_iter().map(Run::without_deadlines).collect() })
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
        usize::try_from(number).into_iter().for_each(|chunk| self.file.will_read(self.slots, chunk));
    }

    fn verify(&self) {
        if !self.file.verify(self.slots, self.helpers) || self.damaged_groups().next().is_some() {
            self.replace(|_| Some(()));
        }
        Space::ALL.into_iter().for_each(|space| self.free_replacement(space));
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
        self.free_replacement(space);
        runs
    }
}
