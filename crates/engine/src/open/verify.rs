//! The two steps of a verification: the checksums of all files, and then the indexes.
//!
//! Invariant: the indexes are compared only with a log that is free of damage.

use std::path::{Path, PathBuf};

use super::open_store::OpenStore;
use crate::check::indexes::compare_with_log;
use crate::check::locked_store::LockedStore;
use crate::check::report::{Damage, VerifyReport};
use crate::check::verify::{verify_locked, verify_open};
use crate::env::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::log::checkpoint;
use crate::progress::{OnProgress, Progress};

impl OpenStore {
    /// Verifies the files and the indexes.
    pub(crate) fn verify(&self, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
        let state = &self.state;
        if state.lifecycle.check_writable().is_ok() {
            // The verification covers the segments of the catalog.
            self.committer.seal_full_segments()?;
        }
        let report = verify_open(state, progress)?;
        if !report.damage.is_empty() || !state.log.skipped.is_empty() {
            return Ok(report);
        }
        let file = newest_checkpoint(&*state.environment.disk, &state.dir)?;
        let compared = self.verify_indexes(file.is_some(), &report, progress);
        with_finding(report, file.unwrap_or_else(|| state.dir.clone()), compared)
    }

    fn verify_indexes(
        &self,
        has_checkpoint: bool,
        report: &VerifyReport,
        progress: &mut OnProgress<'_>,
    ) -> Result<()> {
        let done = Progress { done_bytes: report.bytes, total_bytes: report.bytes };
        compare_with_log(&self.state, &mut || progress(done))?;
        // The indexes are right too if the log has replaced the checkpoint. A writer's failed write is no damage.
        let concerns_file =
            |error: &Error| error.kind() == ErrorKind::Damaged || self.state.lifecycle.is_read_only();
        match self.maintenance.checkpoints.failure() {
            Some(error) if has_checkpoint && concerns_file(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Verifies a store that has no writer. Without a checkpoint it has no indexes.
pub(crate) fn verify_closed(mut store: LockedStore, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
    let report = verify_locked(&mut store, progress)?;
    if !report.damage.is_empty() {
        return Ok(report);
    }
    let Some(file) = newest_checkpoint(&*store.options.environment.disk, &store.dir)? else {
        return Ok(report);
    };
    let compared =
        OpenStore::open_for_verify(store).and_then(|store| store.verify_indexes(true, &report, progress));
    with_finding(report, file, compared)
}

fn newest_checkpoint(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>> {
    Ok(checkpoint::reader::list(disk, dir)?.into_iter().next().map(|(_, path)| path))
}

fn with_finding(mut report: VerifyReport, file: PathBuf, compared: Result<()>) -> Result<VerifyReport> {
    match compared {
        Err(error) if error.kind() == ErrorKind::Damaged => {
            report.damage.push(Damage {
                file,
                offset: 0,
                sequence: None,
                key: None,
                what: error.to_string(),
            });
        }
        other => other?,
    }
    Ok(report)
}
