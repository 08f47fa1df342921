//! `BackupScrub`: rereads a repository in small steps, between the rounds of a continuous backup.
//!
//! A pass reads each file of all backups once. The caller spreads it over many calls of `step`, which does
//! this:
//!
//! 1. If no pass is running, it queues all files. A pass begins at a random file, so that a program that
//!    often restarts still reaches all of them.
//! 2. It checks that the newest backup has all its files, without reading them.
//! 3. It verifies queued files until its budget of bytes is spent. The next step goes on in the same file.
//!
//! The scrub writes a marker for each damaged file. The next round then copies that file again, or begins a
//! new full backup.

use std::collections::BTreeSet;

use pentad_core::reports::Damage;

use super::file_check::{FileCheck, read_into};
use super::markers::Marker;
use super::repository::Backups;
use super::segment_check::{CheckResult, SegmentCheck, damage_in};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{Manifest, length_of};
use crate::format::catalog::SegmentDescription;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;

/// A shorter file counts as this long in the budget, because it costs a request too.
const FILE_BYTES_MIN: u64 = 64 << 10;

/// The position of a slow verification of all backups.
#[derive(Debug, Default)]
pub struct BackupScrub {
    /// The remaining files of this pass, the next file last. A file is named by the number of the newest
    /// backup that needs it, and by the id of its segment.
    queue: Vec<(u64, SegmentId)>,
    /// The check of the next file, if a step has ended inside it.
    unfinished: Option<SegmentCheck>,
    /// The size of all files of the pass, with at least `FILE_BYTES_MIN` for each.
    pass_bytes: u64,
    /// The highest number of a backup at the last step. If the highest number falls, a manifest was lost.
    newest: Option<u64>,
    /// Damage that no step has returned yet. It stays here if the step that found it fails.
    found: Vec<Damage>,
}

impl BackupScrub {
    /// Checks that all files of the newest backup exist, and rereads about `bytes_max` of the repository;
    /// with 0, it rereads no segment. A linked segment is read as a whole. If this returns damage, the backup
    /// needs a round even if the store is idle.
    ///
    /// # Errors
    ///
    /// A file cannot be read or marked. The next step skips an unreadable file, and repeats an unmarked one.
    pub fn step(&mut self, backups: &Backups, bytes_max: u64) -> Result<Vec<Damage>> {
        if self.queue.is_empty() && bytes_max > 0 {
            self.begin_pass(backups)?;
        }
        // Consecutive files usually belong to the same backup, so the manifest that was read last is kept.
        let mut loaded_manifest = self.check_newest_backup(backups)?;
        let mut budget = bytes_max;
        while budget > 0
            && let Some((number, id)) = self.queue.pop()
        {
            let unfinished = self.unfinished.take();
            if loaded_manifest.as_ref().is_none_or(|manifest| manifest.number != number) {
                loaded_manifest = self.load_manifest(backups, number)?;
            }
            // Since the pass began, the backup may have been removed, or its manifest may have changed.
            let Some(manifest) = &loaded_manifest else { continue };
            let Some(segment) = manifest.catalog.segment(id) else { continue };
            let start = unfinished.as_ref().map_or(0, SegmentCheck::position);
            let result = self.verify_file(backups, manifest, segment, unfinished, budget);
            // The budget pays for the whole rest of the file. If the check has stopped inside the file, that
            // uses up the budget, and so ends the step.
            let unread_bytes = length_of(segment).saturating_sub(start);
            budget = budget.saturating_sub(unread_bytes.max(FILE_BYTES_MIN));
            if let Some(damage) = damage_in(result)? {
                self.note(damage.clone());
                if let Err(error) = backups.mark(Marker::Damaged, &damage.file) {
                    // Without a marker, the rounds would go on building on this file. So the next step tries
                    // again.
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

    /// Queues each file of all backups once, and rotates the queue to a random position.
    fn begin_pass(&mut self, backups: &Backups) -> Result<()> {
        let mut seen = BTreeSet::new();
        self.pass_bytes = 0;
        for number in backups.numbers()?.into_iter().rev() {
            let Some(manifest) = self.load_manifest(backups, number)? else { continue };
            for segment in &manifest.catalog.segments {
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

    /// Notes a lost newest manifest, and the files that the newest backup lacks. Returns the manifest of that
    /// backup, if it is readable.
    fn check_newest_backup(&mut self, backups: &Backups) -> Result<Option<Manifest>> {
        let newest = backups.numbers()?.pop();
        let newest_at_last_step = std::mem::replace(&mut self.newest, newest);
        if let Some(former) = newest_at_last_step
            && newest.is_none_or(|number| number < former)
        {
            let what = "the manifest of the newest backup is missing".to_owned();
            self.note(Damage { what, ..backups.damaged_manifest(former) });
        }
        let Some(number) = newest else { return Ok(None) };
        let Some(manifest) = self.load_manifest(backups, number)? else { return Ok(None) };
        let markers = backups.markers()?;
        for segment in &manifest.catalog.segments {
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
        Ok(Some(manifest))
    }

    /// The manifest of a backup; `None` if it was removed, or if it is damaged, which this notes.
    fn load_manifest(&mut self, backups: &Backups, number: u64) -> Result<Option<Manifest>> {
        match backups.manifest(number) {
            Err(error) if error.kind() == ErrorKind::StoreNotFound => Ok(None),
            Err(error) if error.kind() == ErrorKind::Damaged => {
                self.note(backups.damaged_manifest(number));
                Ok(None)
            }
            manifest => manifest.map(Some),
        }
    }

    /// Verifies up to `bytes_max` of a file, from where the check `unfinished` has stopped. If bytes remain,
    /// it queues the file again, and keeps the check for the next step.
    fn verify_file(
        &mut self,
        backups: &Backups,
        manifest: &Manifest,
        segment: &SegmentDescription,
        unfinished: Option<SegmentCheck>,
        bytes_max: u64,
    ) -> CheckResult {
        // The checksums of a linked segment are in the log, so its check cannot be continued later.
        if segment.kind == SegmentKind::Linked {
            return FileCheck::new(backups, manifest).run(segment, &mut |_| Ok(()));
        }
        let path = backups.segment(segment);
        let mut check = match unfinished.filter(|check| check.segment.nonce == segment.nonce) {
            Some(mut check) => {
                // A round may have extended the file under a new name. The check keeps its old end, so that
                // it finishes even if the file grows in every round.
                check.path = path;
                check
            }
            None => SegmentCheck::new(manifest, segment, path, 0)?,
        };
        read_into(backups.disk(), &mut check, bytes_max, &mut |_| Ok(()))?;
        if check.remaining_bytes() > 0 {
            self.queue.push((manifest.number, segment.id));
            self.unfinished = Some(check);
        }
        Ok(())
    }

    /// Adds `damage` to the result of the step, unless the result has damage in the same file.
    fn note(&mut self, damage: Damage) {
        if self.found.iter().all(|noted| noted.file != damage.file) {
            self.found.push(damage);
        }
    }
}
