//! Verifies a whole store, open or closed, for `verify`. There are two steps:
//!
//! 1. Verify the checksums of all files.
//! 2. Compare the indexes with the log. A mismatch is reported as damage of the newest checkpoint, or of the
//!    directory if the store has none.
//!
//! Invariant: the indexes are compared only with a log that is free of damage.

use std::path::{Path, PathBuf};

use pentad_core::reports::{Damage, VerifyReport};

use super::open_store::OpenStore;
use crate::check::indexes::compare_with_log;
use crate::check::locked_store::LockedStore;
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
            // The verification covers the segments of the catalog, and sealing adds the newest ones to it.
            self.committer.seal_full_segments()?;
        }
        let report = verify_open(state, progress)?;
        if !report.damage.is_empty() || !state.log.skipped.is_empty() {
            return Ok(report);
        }
        let checkpoint = newest_checkpoint(&*state.environment.disk, &state.dir)?;
        let compared = self.verify_indexes(checkpoint.as_deref(), &report, progress);
        let blamed_path = checkpoint.unwrap_or_else(|| state.dir.clone());
        with_finding(report, blamed_path, compared)
    }

    /// Fails if the indexes disagree with the log, or if the store could not use its `checkpoint`.
    fn verify_indexes(
        &self,
        checkpoint: Option<&Path>,
        report: &VerifyReport,
        progress: &mut OnProgress<'_>,
    ) -> Result<()> {
        // All bytes count as done. The comparison still reports progress, so that the caller can cancel it.
        let done = Progress { done_bytes: report.bytes, total_bytes: report.bytes };
        compare_with_log(&self.state, &mut || progress(done))?;
        // The indexes are also right if the store has rebuilt a bad checkpoint from the log, so the recorded
        // failure must be checked too. In a writer, that failure may also be a failed write of a new
        // checkpoint, which is no damage.
        let concerns_file =
            |error: &Error| error.kind() == ErrorKind::Damaged || self.state.lifecycle.is_read_only();
        match self.maintenance.checkpoints.failure() {
            Some(error) if checkpoint.is_some() && concerns_file(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Verifies a store that has no writer. Its indexes exist only in its checkpoint, so without one this
/// verifies only the files.
pub(crate) fn verify_closed(mut store: LockedStore, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
    let report = verify_locked(&mut store, progress)?;
    if !report.damage.is_empty() {
        return Ok(report);
    }
    let Some(file) = newest_checkpoint(&*store.options.environment.disk, &store.dir)? else {
        return Ok(report);
    };
    let compared = OpenStore::open_for_verify(store)
        .and_then(|opened| opened.verify_indexes(Some(&file), &report, progress));
    with_finding(report, file, compared)
}

fn newest_checkpoint(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>> {
    Ok(checkpoint::reader::list(disk, dir)?.into_iter().next().map(|(_, path)| path))
}

/// Adds the result of the comparison to `report`. Damage becomes a finding in `file`, and any other error is
/// returned.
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
        no_damage => no_damage?,
    }
    Ok(report)
}
