//! `BackupScrub`: rereads a repository in small steps, between the rounds of a continuous backup.
//!
//! It marks each damaged file, and the next round copies that file again or begins a new base. A pass begins at a
//! random file, so that a program that often restarts still reaches all of them.

use std::collections::BTreeSet;

use super::file_check::{FileCheck, read_into};
use super::markers::Marker;
use super::repository::Backups;
use super::segment_check::{CheckResult, SegmentCheck, damage_in};
use crate::check::report::Damage;
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupRecord, length_of};
use crate::format::catalog::SegmentRecord;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;

/// A shorter file counts as this long, because it costs a request too.
const FILE_BYTES_MIN: u64 = 64 << 10;

/// The position of a slow verification of all backups.
#[derive(Debug, Default)]
pub struct BackupScrub {
    /// The remaining files of this pass, the next one last. Each has the number of the newest backup that needs it.
    queue: Vec<(u64, SegmentId)>,
    /// The check of the next file, if a step has ended inside it.
    unfinished: Option<SegmentCheck>,
    pass_bytes: u64,
    /// The highest number of a backup at the last step.
    newest: Option<u64>,
    /// Damage that no step has returned yet, because of an error.
    found: Vec<Damage>,
}

impl BackupScrub {
    /// Looks for all files of the newest backup, and rereads about `bytes_max`. A linked segment is read as a whole.
    /// If this returns damage, a round is due even for an idle store.
    ///
    /// # Errors
    ///
    /// A file cannot be read or marked. The next step skips an unreadable file, and repeats an unmarked one.
    pub fn step(&mut self, backups: &Backups, bytes_max: u64) -> Result<Vec<Damage>> {
        if self.queue.is_empty() && bytes_max > 0 {
            self.begin_pass(backups)?;
        }
        let mut record = self.look_at_newest(backups)?;
        let mut budget = bytes_max;
        while budget > 0
            && let Some((number, id)) = self.queue.pop()
        {
            let unfinished = self.unfinished.take();
            if record.as_ref().is_none_or(|record| record.number != number) {
                record = self.load(backups, number)?;
            }
            let Some(record) = &record else { continue };
            let Some(segment) = record.catalog.record(id) else { continue };
            let start = unfinished.as_ref().map_or(0, SegmentCheck::position);
            let result = self.read(backups, record, segment, unfinished, budget);
            budget = budget.saturating_sub(length_of(segment).saturating_sub(start).max(FILE_BYTES_MIN));
            if let Some(damage) = damage_in(result)? {
                self.note(damage.clone());
                if let Err(error) = backups.mark(Marker::Damaged, &damage.file) {
                    // Without a marker the rounds go on building on this file.
                    self.queue.push((number, id));
                    return Err(error);
                }
            }
        }
        Ok(std::mem::take(&mut self.found))
    }

    /// The size of the present pass in bytes, or of the last one.
    pub fn pass_bytes(&self) -> u64 {
        self.pass_bytes
    }

    /// Whether the next step begins a pass.
    pub fn is_between_passes(&self) -> bool {
        self.queue.is_empty()
    }

    fn begin_pass(&mut self, backups: &Backups) -> Result<()> {
        let mut seen = BTreeSet::new();
        self.pass_bytes = 0;
        for number in backups.numbers()?.into_iter().rev() {
            let Some(record) = self.load(backups, number)? else { continue };
            for segment in &record.catalog.segments {
                if seen.insert(names::backed_up(segment)) {
                    self.queue.push((number, segment.id));
                    self.pass_bytes = self.pass_bytes.saturating_add(length_of(segment).max(FILE_BYTES_MIN));
                }
            }
        }
        let mut random = [0; 4];
        let drawn = backups.options.environment.random.fill(&mut random);
        drawn.map_err(|e| Error::io("draw a file of", &backups.dir, &e))?;
        let first = u32::from_le_bytes(random) as usize % self.queue.len().max(1);
        self.queue.rotate_left(first);
        Ok(())
    }

    /// Notes the files that the newest backup lacks, and returns its record.
    fn look_at_newest(&mut self, backups: &Backups) -> Result<Option<BackupRecord>> {
        let number = backups.numbers()?.pop();
        let known = std::mem::replace(&mut self.newest, number);
        if let Some(lost) = known
            && number.is_none_or(|number| number < lost)
        {
            let what = "the record of the newest backup is missing".to_owned();
            self.note(Damage { what, ..backups.damaged_record(lost) });
        }
        let Some(number) = number else { return Ok(None) };
        let Some(record) = self.load(backups, number)? else { return Ok(None) };
        let markers = backups.markers()?;
        for segment in &record.catalog.segments {
            if !backups.has_file(segment, &markers)? {
                let what = "the file is missing, too short, or marked as damaged".to_owned();
                self.note(Damage {
                    file: backups.segment(segment),
                    offset: 0,
                    sequence: None,
                    key: None,
                    what,
                });
            }
        }
        Ok(Some(record))
    }

    /// The record of a backup; `None` if it is damaged or was removed.
    fn load(&mut self, backups: &Backups, number: u64) -> Result<Option<BackupRecord>> {
        match backups.record(number) {
            Err(error) if error.kind() == ErrorKind::StoreNotFound => Ok(None),
            Err(error) if error.kind() == ErrorKind::Damaged => {
                self.note(backups.damaged_record(number));
                Ok(None)
            }
            record => record.map(Some),
        }
    }

    /// Reads up to `bytes_max` of a file, and queues its rest.
    fn read(
        &mut self,
        backups: &Backups,
        record: &BackupRecord,
        segment: &SegmentRecord,
        unfinished: Option<SegmentCheck>,
        bytes_max: u64,
    ) -> CheckResult {
        if segment.kind == SegmentKind::Linked {
            return FileCheck::new(backups, record).run(segment, &mut |_| Ok(()));
        }
        let path = backups.segment(segment);
        let mut check = match unfinished.filter(|check| check.segment.nonce == segment.nonce) {
            Some(mut check) => {
                // A round may have extended the file under a new name. The check keeps its end, so that it finishes.
                check.path = path;
                check
            }
            None => SegmentCheck::new(record, segment, path, 0)?,
        };
        read_into(backups.disk(), &mut check, bytes_max, &mut |_| Ok(()))?;
        if check.remaining_bytes() > 0 {
            self.queue.push((record.number, segment.id));
            self.unfinished = Some(check);
        }
        Ok(())
    }

    fn note(&mut self, damage: Damage) {
        if self.found.iter().all(|known| known.file != damage.file) {
            self.found.push(damage);
        }
    }
}
