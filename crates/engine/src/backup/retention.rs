//! Removes backups, and the files that no backup needs.
//!
//! Invariants: a removal needs no free space. A rule removes a backup only in favour of a sound one. Records go
//! first, and durably, so that no record outlives its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use super::file_check::FileCheck;
use super::markers::Marker;
use super::repository::{Backups, info};
use super::segment_check::{damage_in, error_of};
use super::transfer::remove_if_present;
use crate::env::LockMode;
use crate::error::{ErrorKind, Result};
use crate::format::backup::BackupRecord;
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::names;
use crate::format::segment_header::SegmentKind;

impl Backups {
    /// Removes all but the newest `count` backups, with the files that only they needed. Returns how many
    /// were removed. If a restored copy of the store has backups in the same place, `count` applies to the
    /// original and to the copy separately.
    ///
    /// It first verifies those files of the newest backup that a removed one can be restored without.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Locked`] while the repository is in use. [`ErrorKind::Damaged`] when the newest backup is
    /// damaged, or the record of a remaining one. Nothing is removed then. Take a new backup, or use
    /// [`Backups::remove`].
    pub fn keep_newest(&self, count: usize) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let mut kept: BTreeMap<[u8; 16], usize> = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for number in self.numbers()?.into_iter().rev() {
            let is_removed = match self.record(number) {
                Ok(record) => {
                    let of_its_history = kept.entry(self.history_id(&record)).or_default();
                    *of_its_history += 1;
                    *of_its_history > count
                }
                Err(error) if error.kind() == ErrorKind::Damaged && kept.values().sum::<usize>() >= count => {
                    true
                }
                Err(error) => return Err(error),
            };
            if is_removed {
                removed.insert(number);
            }
        }
        self.check_successors(&removed)?;
        self.remove_locked(&removed)
    }

    /// Removes the backups that are not needed to go back by `age`, with the files that only they needed. Returns
    /// how many were removed. The last state of a backup may have lasted until its successor began, so its age counts
    /// from then. The newest backup always stays, and so does the newest one of each restored copy.
    ///
    /// # Errors
    ///
    /// As [`Backups::keep_newest`].
    pub fn keep_younger_than(&self, age: Duration) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let now_ns = self.options.environment.clock.wall_ns();
        let is_expired = |end_ns: u64| Duration::from_nanos(now_ns.saturating_sub(end_ns)) > age;
        let mut successor_starts = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for number in self.numbers()?.into_iter().rev() {
            let record = match self.record(number) {
                // Its history is unknown, so each later history may have its successor.
                Err(error)
                    if error.kind() == ErrorKind::Damaged
                        && successor_starts.values().max().copied().is_some_and(is_expired) =>
                {
                    removed.insert(number);
                    continue;
                }
                record => record?,
            };
            // Store time can be ahead of the wall clock.
            let start_ns = info(&record).first_time.0.min(record.taken_ns);
            let Some(successor_ns) = successor_starts.insert(self.history_id(&record), start_ns) else {
                continue;
            };
            if is_expired(record.taken_ns.max(successor_ns)) {
                removed.insert(number);
            }
        }
        self.check_successors(&removed)?;
        self.remove_locked(&removed)
    }

    /// Removes the backups with these numbers, even if no sound one remains, and all files that no remaining backup
    /// needs. With no number, it removes only the leftovers of failed backups. It works on a full disk. Returns how
    /// many backups were removed.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::StoreNotFound`] for an unknown number. [`ErrorKind::Locked`] while the repository is in use.
    /// [`ErrorKind::Damaged`] when the record of a remaining backup is unreadable, because its files are then
    /// unknown; remove that backup too. Nothing is removed in these cases.
    pub fn remove(&self, numbers: &[u64]) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let existing = self.numbers()?;
        if let Some(unknown) = numbers.iter().find(|number| !existing.contains(number)) {
            return Err(self.no_such_backup(*unknown));
        }
        self.remove_locked(&numbers.iter().copied().collect())
    }

    /// Removes the leftovers that a backup of `catalog` cannot use. The caller must hold the lock.
    pub(super) fn remove_leftovers(&self, catalog: &Catalog) -> Result<()> {
        let listed = self.names_in(&self.segments())?;
        let mut useful = BTreeSet::new();
        for segment in &catalog.segments {
            useful.extend([names::backed_up(segment), names::partial(segment)]);
            useful.extend(names::longest_copy(&listed, segment).map(|(name, _)| name.to_owned()));
        }
        match self.remove_sparing(&BTreeSet::new(), useful) {
            // A running restore or an unreadable record must not prevent a new backup. A later call removes the files.
            Err(error)
                if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Damaged | ErrorKind::NotAStore) =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Fails if the newest backup of a history is in a worse state than a removed one may be.
    fn check_successors(&self, removed: &BTreeSet<u64>) -> Result<()> {
        if removed.is_empty() {
            return Ok(());
        }
        // The reads are in vain while a restore runs. They hold no lock, because a restore must not wait for them.
        drop(self.lock_segments(LockMode::Exclusive)?);
        let mut histories: BTreeMap<[u8; 16], Vec<BackupRecord>> = BTreeMap::new();
        for number in self.numbers()? {
            match self.record(number) {
                Ok(record) => histories.entry(self.history_id(&record)).or_default().push(record),
                Err(error) if error.kind() == ErrorKind::Damaged && removed.contains(&number) => {}
                Err(error) => return Err(error),
            }
        }
        let markers = self.markers()?;
        for records in histories.values() {
            let (old, kept): (Vec<_>, Vec<_>) =
                records.iter().partition(|record| removed.contains(&record.number));
            if old.is_empty() {
                continue;
            }
            let Some(newest) = kept.last() else { continue };
            for segment in &newest.catalog.segments {
                let is_shared = old.iter().all(|old| is_in_every_state(old, segment));
                if is_shared && self.has_file(segment, &markers)? {
                    continue;
                }
                if let Some(damage) = damage_in(FileCheck::new(self, newest).run(segment, &mut |_| Ok(())))? {
                    self.mark(Marker::Damaged, &damage.file)?;
                    let context =
                        format!("the older backups stay, because backup {} is not sound", newest.number);
                    return Err(error_of(&damage).with_context(&context));
                }
            }
        }
        Ok(())
    }

    fn remove_locked(&self, removed: &BTreeSet<u64>) -> Result<usize> {
        self.remove_sparing(removed, BTreeSet::new())?;
        Ok(removed.len())
    }

    /// Removes backups, and all files that are neither in `spared` nor in a remaining backup.
    fn remove_sparing(&self, removed: &BTreeSet<u64>, mut spared: BTreeSet<String>) -> Result<()> {
        for number in self.numbers()?.into_iter().filter(|number| !removed.contains(number)) {
            let context = format!("no file can be removed unless backup {number} is readable or removed too");
            let record = self.record(number).map_err(|error| error.with_context(&context))?;
            spared.extend(record.catalog.segments.iter().map(names::backed_up));
        }
        let unused = self.files_except(&spared)?;
        if removed.is_empty() && unused.is_empty() {
            return Ok(());
        }
        let _lock = self.lock_segments(LockMode::Exclusive)?;
        for &number in removed {
            remove_if_present(self.disk(), &self.dir.join(names::backup(number)))?;
        }
        // A power cut may restore removed or replaced records, so the segments are removed only after this sync.
        self.sync(&self.dir)?;
        for path in &unused {
            remove_if_present(self.disk(), path)?;
        }
        Ok(())
    }

    /// The segments that are not in `spared`, their markers, and unfinished records.
    fn files_except(&self, spared: &BTreeSet<String>) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for name in self.names_in(&self.segments())? {
            if names::is_backed_up(&name) && !spared.contains(&name) {
                files.push(self.segments().join(name));
            }
        }
        for name in self.names_in(&self.dir)? {
            let is_unfinished = name.strip_suffix(names::UNFINISHED).and_then(names::parse_backup).is_some();
            if is_unfinished || names::parse_marker(&name).is_some_and(|file| !spared.contains(file)) {
                files.push(self.dir.join(name));
            }
        }
        Ok(files)
    }
}

/// Whether every restore of `record` needs all of `segment`. An early state needs no later log.
fn is_in_every_state(record: &BackupRecord, segment: &SegmentRecord) -> bool {
    if record.catalog.record(segment.id) != Some(segment) {
        return false;
    }
    let Some(start) = record.start else { return true };
    match segment.kind {
        SegmentKind::Log => segment.sealed.unwrap_or_default().last_frame <= start.frame,
        SegmentKind::Compacted | SegmentKind::Stream => segment.id < start.next_segment,
        // It may have grown since the start.
        SegmentKind::Linked => false,
    }
}
