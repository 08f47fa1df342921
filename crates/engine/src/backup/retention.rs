//! Removes backups, and the files that no backup needs.
//!
//! A removal takes three steps under the lock of the repository:
//!
//! 1. It chooses the backups: by a rule (`keep_newest`, `keep_younger_than`), or by their numbers (`remove`).
//! 2. Under a rule, it verifies the newest remaining backup, and stops if that backup is damaged.
//! 3. It removes the manifests, and then every file that no remaining manifest lists.
//!
//! The rules apply to each history separately.
//!
//! A removal needs two locks. `lock`, the lock of the repository, keeps out new backups and other removals
//! during all steps. `lock_segments` keeps out restores and verifications, and is held only while step 3
//! removes files.
//!
//! Invariants: a removal needs no free space. A rule removes a backup only in favour of a sound one.
//! Manifests go first, and durably, so that no manifest outlives its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use super::file_check::FileCheck;
use super::markers::{Marker, Markers};
use super::repository::{Backups, info};
use super::segment_check::{damage_in, error_of};
use super::transfer::{remove_if_present, unfinished};
use crate::env::LockMode;
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::Manifest;
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::names;
use crate::format::segment_header::SegmentKind;

impl Backups {
    /// Removes all but the newest `count` backups, with the files that only they needed. Returns how many
    /// were removed. If a restored copy of the store has backups in the same place, `count` applies to the
    /// original and to the copy separately.
    ///
    /// It first verifies the newest backup. It skips the files that every restore of the removed backups
    /// would need too, because these backups are no help if such a file is damaged.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Locked`] while the repository is in use. [`ErrorKind::Damaged`] when the newest backup is
    /// damaged, or the manifest of a remaining one. Nothing is removed then. Take a new backup, or use
    /// [`Backups::remove`].
    pub fn keep_newest(&self, count: usize) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        // The backups are visited from the newest to the oldest.
        let mut seen_by_history: BTreeMap<[u8; 16], usize> = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for number in self.numbers()?.into_iter().rev() {
            let is_removed = match self.manifest(number) {
                Ok(manifest) => {
                    let seen = seen_by_history.entry(self.history_id(&manifest)).or_default();
                    *seen += 1;
                    *seen > count
                }
                Err(error) => {
                    // A damaged manifest has no known history. It goes if `count` readable backups are newer.
                    let has_enough_newer = seen_by_history.values().sum::<usize>() >= count;
                    if error.kind() != ErrorKind::Damaged || !has_enough_newer {
                        return Err(error);
                    }
                    true
                }
            };
            if is_removed {
                removed.insert(number);
            }
        }
        self.check_successors(&removed)?;
        self.remove_locked(&removed)
    }

    /// Removes the backups that are not needed to go back by `age`, with the files that only they needed.
    /// Returns how many were removed. The last state of a backup may have lasted until its successor began,
    /// so its age counts from then. The newest backup always stays, and so does the newest one of each
    /// restored copy.
    ///
    /// # Errors
    ///
    /// As [`Backups::keep_newest`].
    pub fn keep_younger_than(&self, age: Duration) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let now_ns = self.options.environment.clock.wall_ns();
        let is_expired = |end_ns: u64| Duration::from_nanos(now_ns.saturating_sub(end_ns)) > age;
        // The backups are visited from the newest to the oldest. For each history, this map has the time at
        // which the backup that was visited last begins. That backup is the successor of the next one.
        let mut successor_starts: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for number in self.numbers()?.into_iter().rev() {
            let manifest = match self.manifest(number) {
                Ok(manifest) => manifest,
                Err(error) => {
                    // A damaged manifest has no known history, so its successor may be in any of them. It
                    // goes only if even the latest of these successors began long enough ago.
                    let latest_start = successor_starts.values().max().copied();
                    if error.kind() != ErrorKind::Damaged || !latest_start.is_some_and(is_expired) {
                        return Err(error);
                    }
                    removed.insert(number);
                    continue;
                }
            };
            // Store time can be ahead of the wall clock.
            let start_ns = info(&manifest).first_time.0.min(manifest.taken_ns);
            let successor_start = successor_starts.insert(self.history_id(&manifest), start_ns);
            // The newest backup of a history has no successor, and always stays.
            let Some(successor_ns) = successor_start else { continue };
            // For example, a backup of Monday has a successor of Friday. It is the one that goes back to
            // Thursday, so its age counts from Friday.
            if is_expired(manifest.taken_ns.max(successor_ns)) {
                removed.insert(number);
            }
        }
        self.check_successors(&removed)?;
        self.remove_locked(&removed)
    }

    /// Removes the backups with these numbers, even if no sound one remains, and all files that no remaining
    /// backup needs. With no number, it removes only the leftovers of failed backups. It works on a full
    /// disk. Returns how many backups were removed.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::StoreNotFound`] for an unknown number. [`ErrorKind::Locked`] while the repository is in
    /// use. [`ErrorKind::Damaged`] when the manifest of a remaining backup is unreadable, because its files
    /// are then unknown; remove that backup too. Nothing is removed in these cases.
    pub fn remove(&self, numbers: &[u64]) -> Result<usize> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let existing = self.numbers()?;
        if let Some(unknown) = numbers.iter().find(|number| !existing.contains(number)) {
            return Err(self.no_such_backup(*unknown));
        }
        self.remove_locked(&numbers.iter().copied().collect())
    }

    /// Removes the files that no manifest lists, except those on which a new backup of `catalog` can build:
    /// whole, partial and shorter copies of its segments. The caller must hold the lock.
    pub(super) fn remove_leftovers(&self, catalog: &Catalog) -> Result<()> {
        let file_names = self.names_in(&self.segments_dir())?;
        let mut useful = BTreeSet::new();
        for segment in &catalog.segments {
            useful.extend([names::backed_up(segment), names::partial(segment)]);
            if let Some((name, _length)) = names::longest_copy(&file_names, segment) {
                useful.insert(name.to_owned());
            }
        }
        match self.remove_sparing(&BTreeSet::new(), useful) {
            // A running restore or an unreadable manifest must not prevent a new backup. A later call removes
            // the files.
            Err(error)
                if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Damaged | ErrorKind::NotAStore) =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Gives each of these segment files its name once more, unless a manifest lists it. A failed sync of the
    /// directory may have dropped the name of such a leftover, and the next sync covers only new names. The caller
    /// must hold the lock.
    pub(super) fn renew_unlisted_names(&self, mut file_names: BTreeSet<String>) -> Result<()> {
        if file_names.is_empty() {
            return Ok(());
        }
        // The newest manifest usually lists them all.
        for number in self.numbers()?.into_iter().rev() {
            let manifest = match self.manifest(number) {
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                // The manifest of a newer version may list any file, and a listed file must never lack its
                // name.
                Err(error) if error.kind() == ErrorKind::NotAStore => return Ok(()),
                manifest => manifest?,
            };
            for segment in &manifest.catalog.segments {
                file_names.remove(&names::backed_up(segment));
            }
            if file_names.is_empty() {
                break;
            }
        }
        for name in file_names {
            let path = self.segments_dir().join(name);
            let aside = unfinished(&path);
            let renamed = self.disk().rename(&path, &aside).and_then(|()| self.disk().rename(&aside, &path));
            renamed.map_err(|e| Error::io("rename", &path, &e))?;
        }
        Ok(())
    }

    /// Verifies the newest remaining backup of each history that is about to lose backups. Fails if one is
    /// damaged.
    fn check_successors(&self, removed: &BTreeSet<u64>) -> Result<()> {
        if removed.is_empty() {
            return Ok(());
        }
        // Fail early if a restore is running, because the removal would be refused after all the reads. The
        // reads themselves do not hold this lock, because a restore must not wait for them.
        drop(self.lock_segments(LockMode::Exclusive)?);
        let mut histories: BTreeMap<[u8; 16], Vec<Manifest>> = BTreeMap::new();
        for number in self.numbers()? {
            match self.manifest(number) {
                Ok(manifest) => histories.entry(self.history_id(&manifest)).or_default().push(manifest),
                Err(error) if error.kind() == ErrorKind::Damaged && removed.contains(&number) => {}
                Err(error) => return Err(error),
            }
        }
        let markers = self.markers()?;
        for manifests in histories.values() {
            let (outgoing, kept): (Vec<_>, Vec<_>) =
                manifests.iter().partition(|manifest| removed.contains(&manifest.number));
            if outgoing.is_empty() {
                continue;
            }
            let Some(newest) = kept.last() else { continue };
            self.check_successor(newest, &outgoing, &markers)?;
        }
        Ok(())
    }

    /// Verifies the backup `newest`, which replaces the backups `outgoing`. Marks the first damaged file, and
    /// then fails.
    fn check_successor(&self, newest: &Manifest, outgoing: &[&Manifest], markers: &Markers) -> Result<()> {
        for segment in &newest.catalog.segments {
            // Damage in a file that every older state needs would spoil the older backups too. So there is no
            // gain in reading it.
            let is_shared = outgoing.iter().all(|manifest| is_in_every_state(manifest, segment));
            if is_shared && self.has_file(segment, markers)? {
                continue;
            }
            let checked = FileCheck::new(self, newest).run(segment, &mut |_| Ok(()));
            if let Some(damage) = damage_in(checked)? {
                self.mark(Marker::Damaged, &damage.file)?;
                let context =
                    format!("the older backups stay, because backup {} is not sound", newest.number);
                return Err(error_of(&damage).with_context(&context));
            }
        }
        Ok(())
    }

    /// Removes these backups and all unused files, and returns the number of the backups. The caller must
    /// hold the lock.
    fn remove_locked(&self, removed: &BTreeSet<u64>) -> Result<usize> {
        self.remove_sparing(removed, BTreeSet::new())?;
        Ok(removed.len())
    }

    /// Removes the backups `removed`, and all files that are neither named in `spared` nor in a remaining
    /// backup.
    fn remove_sparing(&self, removed: &BTreeSet<u64>, mut spared: BTreeSet<String>) -> Result<()> {
        for number in self.numbers()?.into_iter().filter(|number| !removed.contains(number)) {
            let context = format!("no file can be removed unless backup {number} is readable or removed too");
            let manifest = self.manifest(number).map_err(|error| error.with_context(&context))?;
            spared.extend(manifest.catalog.segments.iter().map(names::backed_up));
        }
        let unused = self.files_except(&spared)?;
        if removed.is_empty() && unused.is_empty() {
            return Ok(());
        }
        let _lock = self.lock_segments(LockMode::Exclusive)?;
        for &number in removed {
            remove_if_present(self.disk(), &self.dir.join(names::backup(number)))?;
        }
        // A power cut may restore removed or replaced manifests, so the segments are removed only after this
        // sync.
        self.sync_dir(&self.dir)?;
        for path in &unused {
            remove_if_present(self.disk(), path)?;
        }
        Ok(())
    }

    /// The segments that are not in `spared`, their markers, and unfinished manifests.
    fn files_except(&self, spared: &BTreeSet<String>) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for name in self.names_in(&self.segments_dir())? {
            if names::is_backed_up(&name) && !spared.contains(&name) {
                files.push(self.segments_dir().join(name));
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

/// Whether every restore of `manifest` needs all of `segment`. A continuous backup can be restored to its
/// start, and that state needs only the data that existed then.
fn is_in_every_state(manifest: &Manifest, segment: &SegmentDescription) -> bool {
    if manifest.catalog.segment(segment.id) != Some(segment) {
        return false;
    }
    // A backup without a start has only one state.
    let Some(start) = manifest.start else { return true };
    match segment.kind {
        SegmentKind::Log => segment.sealed.unwrap_or_default().last_frame <= start.frame,
        SegmentKind::Compacted | SegmentKind::Stream => segment.id < start.next_segment,
        // It may have grown since the start.
        SegmentKind::Linked => false,
    }
}
