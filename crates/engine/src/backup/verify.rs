//! Verifies backups without restoring them. The repository is only read.

use std::collections::HashMap;
use std::path::PathBuf;

use super::file_check::FileCheck;
use super::report::BackupCheck;
use super::repository::Backups;
use super::segment_check::damage_in;
use super::transfer::Transfer;
use crate::check::report::Damage;
use crate::error::{ErrorKind, Result};
use crate::format::backup::{BackupRecord, length_of};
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
        let mut checks = Vec::new();
        let mut records = Vec::new();
        for number in numbers {
            match self.record(number) {
                Ok(record) => records.push(record),
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    checks.push(BackupCheck { number, damage: vec![self.damaged_record(number)] });
                }
                Err(error) => return Err(error),
            }
        }
        let segments = records.iter().flat_map(|record| &record.catalog.segments);
        let lengths: HashMap<_, _> = segments.map(|it| (names::backed_up(it), length_of(it))).collect();
        let mut transfer = Transfer {
            disk: self.disk(),
            progress,
            done_bytes: 0,
            total_bytes: lengths.into_values().fold(0, u64::saturating_add),
            activity: format!("the verification of {}", self.dir.display()),
        };
        let mut results = HashMap::new();
        for record in &records {
            let damage = self.damage_in_files(record, &mut results, &mut transfer)?;
            checks.push(BackupCheck { number: record.number, damage });
        }
        checks.sort_by_key(|check| check.number);
        Ok(checks)
    }

    /// The first damage in each file of a backup. `results` has the outcome for each file that was read already.
    fn damage_in_files(
        &self,
        record: &BackupRecord,
        results: &mut HashMap<PathBuf, Option<Damage>>,
        transfer: &mut Transfer<'_>,
    ) -> Result<Vec<Damage>> {
        let mut damage = Vec::new();
        for segment in &record.catalog.segments {
            let path = self.segment(segment);
            let found = match results.get(&path) {
                Some(found) => found.clone(),
                None => {
                    let checked =
                        FileCheck::new(self, record).run(segment, &mut |bytes| transfer.advance(bytes));
                    damage_in(checked)?
                }
            };
            // The check of a linked segment can end at damage in the log, which has its own turn.
            if found.as_ref().is_none_or(|found| found.file == path) {
                damage.extend(found.clone());
                results.insert(path, found);
            }
        }
        Ok(damage)
    }

    pub(super) fn damaged_record(&self, number: u64) -> Damage {
        let what = "the record of the backup is not what was written".to_owned();
        Damage { file: self.dir.join(names::backup(number)), offset: 0, sequence: None, key: None, what }
    }
}
