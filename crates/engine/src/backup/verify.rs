//! Verifies backups without restoring them: [`Backups::verify`]. The repository is only read.
//!
//! A backup consists of a manifest, and of one file for each segment. Backups share the files that they have
//! in common. The verification loads the manifests first, and then reads each file.

use std::collections::HashMap;
use std::path::PathBuf;

use pentad_core::reports::Damage;

use super::file_check::FileCheck;
use super::report::BackupCheck;
use super::repository::Backups;
use super::segment_check::damage_in;
use super::transfer::Transfer;
use crate::error::{ErrorKind, Result};
use crate::format::backup::{Manifest, length_of};
use crate::format::names;
use crate::progress::{Answer, OnProgress, Progress};

impl Backups {
    /// Verifies every checksum of backup `number`, or of all backups, oldest first. A file that several backups
    /// share is read once. Nothing is written, and new backups go on meanwhile.
    ///
    /// ```
    /// use pentad_engine::{Backups, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let backups = dir.path().join("backups");
    /// # Store::open(dir.path().join("data"))?.backup(&backups, &mut |_| ())?;
    /// for backup in Backups::open(&backups)?.verify(None, &mut |_| ())? {
    ///     assert!(backup.damage.is_empty(), "backup {} is damaged", backup.number);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::StoreNotFound`] if there is no such backup, [`ErrorKind::Cancelled`] if `progress` stops the work,
    /// and any error that prevents a read. Damage and missing files are in the result.
    pub fn verify<A: Answer>(
        &self,
        number: Option<u64>,
        progress: &mut dyn FnMut(Progress) -> A,
    ) -> Result<Vec<BackupCheck>> {
        self.verify_backups(number, &mut |done| progress(done).flow())
    }

    fn verify_backups(&self, number: Option<u64>, progress: &mut OnProgress<'_>) -> Result<Vec<BackupCheck>> {
        let _lock = self.prevent_removals()?;
        let numbers = match number {
            Some(number) => vec![number],
            None => self.numbers()?,
        };

        // Load the manifests. The files of a backup whose manifest is damaged cannot be found.
        let mut checks = Vec::new();
        let mut manifests = Vec::new();
        for number in numbers {
            match self.manifest(number) {
                Ok(manifest) => manifests.push(manifest),
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    checks.push(BackupCheck { number, damage: vec![self.damaged_manifest(number)] });
                }
                Err(error) => return Err(error),
            }
        }

        // Read the files. `Transfer` counts the bytes and reports the progress.
        let mut transfer = Transfer {
            disk: self.disk(),
            progress,
            done_bytes: 0,
            total_bytes: total_file_bytes(&manifests),
            activity: format!("the verification of {}", self.dir.display()),
        };
        let mut checked_files = HashMap::new();
        for manifest in &manifests {
            let damage = self.damage_in_files(manifest, &mut checked_files, &mut transfer)?;
            checks.push(BackupCheck { number: manifest.number, damage });
        }
        checks.sort_by_key(|check| check.number);
        Ok(checks)
    }

    /// The first damage in each file of a backup. `checked_files` has the outcome for each file that was
    /// already read for an earlier backup.
    fn damage_in_files(
        &self,
        manifest: &Manifest,
        checked_files: &mut HashMap<PathBuf, Option<Damage>>,
        transfer: &mut Transfer<'_>,
    ) -> Result<Vec<Damage>> {
        let mut damage = Vec::new();
        for segment in &manifest.catalog.segments {
            let path = self.segment(segment);
            let finding = match checked_files.get(&path) {
                Some(finding) => finding.clone(),
                None => {
                    let outcome =
                        FileCheck::new(self, manifest).run(segment, &mut |bytes| transfer.advance(bytes));
                    damage_in(outcome)?
                }
            };
            // The checksums of the values in a linked segment are in the log, so the check of such a segment
            // reads log segments too. Damage in a log segment is reported when this loop checks that segment.
            let is_in_another_file = finding.as_ref().is_some_and(|finding| finding.file != path);
            if !is_in_another_file {
                damage.extend(finding.clone());
                checked_files.insert(path, finding);
            }
        }
        Ok(damage)
    }

    /// The finding for backup `number`, whose manifest is damaged.
    pub(super) fn damaged_manifest(&self, number: u64) -> Damage {
        let what = "the manifest of the backup is not what was written".to_owned();
        Damage { file: self.dir.join(names::backup(number)), offset: 0, sequence: None, key: None, what }
    }
}

/// The length of all files of these backups together. A shared file counts once.
fn total_file_bytes(manifests: &[Manifest]) -> u64 {
    let segments = manifests.iter().flat_map(|manifest| &manifest.catalog.segments);
    let lengths_by_name: HashMap<_, _> =
        segments.map(|segment| (names::backed_up(segment), length_of(segment))).collect();
    lengths_by_name.into_values().fold(0, u64::saturating_add)
}
