//! Replaces large runs of the ordered index by maps of their copies in the last checkpoint.
//!
//! This frees their memory until the next merge, because the operating system can evict mapped
//! pages. A mapped run keeps its checkpoint file on the disk, even after the removal of that file, until a
//! merge or the next checkpoint replaces the run.
//!
//! A store does this after a period with few writes. A run that was merged after the checkpoint stays in
//! memory.
//!
//! Invariant: a copy replaces a run only if their records are equal. No compaction runs meanwhile, so they
//! stay equal.

use std::path::Path;
use std::sync::Arc;

use super::tasks::Maintenance;
use crate::error::Result;
use crate::format::checkpoint::SectionKind;
use crate::format::space::Space;
use crate::index::Run;
use crate::log::checkpoint::reader::Checkpoint;

/// The spaces that can be large.
const SPACES: [Space; 4] = [Space::Keys, Space::Hashes, Space::Named, Space::NamedHashes];

/// The kind of the sections that hold the runs of a space.
pub(crate) fn kind_of(space: Space) -> SectionKind {
    match space {
        Space::Keys => SectionKind::KeyRun,
        Space::Hashes => SectionKind::HashRun,
        Space::System => SectionKind::SystemRun,
        Space::Named => SectionKind::NamedRun,
        Space::NamedHashes => SectionKind::NamedHashRun,
    }
}

impl Maintenance {
    /// Maps the runs of the last checkpoint, once. Runs that were merged since stay in memory. A failure only
    /// costs memory: the statistics report it, and the next call tries again.
    pub(super) fn map_runs(&self) {
        let state = &self.state;
        let _compacting = state.exclude_compaction();
        let mapped = match self.checkpoints.unmapped() {
            Some(path) if state.lifecycle.check_writable().is_ok() => self.map_runs_of(&path),
            _ => Ok(()),
        };
        if mapped.is_ok() {
            self.checkpoints.set_mapped();
        }
        state.background_errors.record("mapping the checkpoint", mapped);
    }

    fn map_runs_of(&self, path: &Path) -> Result<()> {
        let state = &self.state;
        if !SPACES.iter().any(|space| state.index.has_runs_to_map(*space)) {
            return Ok(());
        }
        // A damaged checkpoint loses nothing. `verify` reports it, and the next open ignores it.
        let Some(file) = Checkpoint::open(&*state.environment.disk, path, state.log.identity.store_id)?
        else {
            return Ok(());
        };
        let file = Arc::new(file);
        for space in SPACES {
            state.index.map_runs(space, runs_of_checkpoint(&file, kind_of(space)).unwrap_or_default());
        }
        Ok(())
    }
}

/// The runs of a kind, newest first. Their records are not verified.
pub(crate) fn runs_of_checkpoint(file: &Arc<Checkpoint>, kind: SectionKind) -> Option<Vec<Run>> {
    file.of_kind(kind).map(|section| Run::of_checkpoint(file, section)).collect()
}
