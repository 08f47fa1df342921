//! Chooses the backup for a restore: the newest one, or the one that has the state at a given point.
//!
//! Invariant: if several histories could be meant, or the store may have used a sequence twice, the choice fails
//! and names the candidates.

use std::collections::BTreeMap;

use super::{Backups, info};
use crate::backup::fork::reused_sequences;
use crate::backup::report::RestorePoint;
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::Manifest;
use crate::numbers::Sequence;

impl Backups {
    /// The number of the newest backup. Fails if there are several histories, each with its newest backup.
    pub(in crate::backup) fn newest(&self) -> Result<u64> {
        let numbers = self.numbers()?;
        let Some(&last) = numbers.last() else {
            let text = format!("there is no backup in {} yet", self.dir.display());
            return Err(Error::new(ErrorKind::StoreNotFound, text));
        };
        let mut newest_by_history: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        // An unreadable manifest is reported when its backup is restored.
        for manifest in numbers.into_iter().filter_map(|number| self.manifest(number).ok()) {
            newest_by_history.insert(self.history_id(&manifest), manifest.number);
        }
        if newest_by_history.len() < 2 {
            return Ok(last);
        }
        let mut candidates = Vec::from_iter(newest_by_history.into_values());
        candidates.sort_unstable();
        let candidates: Vec<String> = candidates.iter().map(u64::to_string).collect();
        let text = format!(
            "{} holds backups of a store and of restored copies of it, whose newest are {}; say which, by its number",
            self.dir.display(),
            candidates.join(" and ")
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// The number of the newest backup that has the state at `point`. Fails if several histories have such a
    /// state, or if the store may have used the sequence of `point` twice.
    pub(in crate::backup) fn covering(&self, point: RestorePoint) -> Result<u64> {
        let mut choice_by_history: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        // A damaged manifest matters only if no other backup has the point.
        let mut unreadable = None;
        for number in self.numbers()? {
            let manifest = match self.manifest(number) {
                Ok(manifest) => manifest,
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    unreadable = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            if !info(&manifest).covers(point) {
                continue;
            }
            let history = self.history_id(&manifest);
            // If the store has lost commits, the later backup shows no writes during their time. The earlier
            // backup has the state that the store really had then, so it stays the choice.
            if let RestorePoint::Time(_) = point
                && let Some(&earlier) = choice_by_history.get(&history)
                && self.may_have_lost_commits(earlier, &manifest)?
            {
                continue;
            }
            choice_by_history.insert(history, number);
        }
        let mut numbers = Vec::from_iter(choice_by_history.into_values());
        numbers.sort_unstable();
        match numbers[..] {
            [number] => {
                if let RestorePoint::Sequence(sequence) = point {
                    self.check_used_once(sequence, number)?;
                }
                Ok(number)
            }
            [] => Err(unreadable.unwrap_or_else(|| {
                let text = format!("no backup in {} has {}", self.dir.display(), describe(point));
                Error::new(ErrorKind::NotRetained, text)
            })),
            [first, second, ..] => {
                let text = format!(
                    "backups {first} and {second} in {} both have {}, for a store and for a restored copy of it; \
                     say which, by its number",
                    self.dir.display(),
                    describe(point)
                );
                Err(Error::new(ErrorKind::InvalidInput, text))
            }
        }
    }

    /// The backups that end after the commit `sequence` of `restored`, in the same history. The latest comes first.
    /// The second result has the higher numbers whose manifests are damaged.
    pub(in crate::backup) fn later_than(
        &self,
        restored: &Manifest,
        sequence: Sequence,
    ) -> Result<(Vec<Manifest>, Vec<u64>)> {
        let (mut later, mut damaged) = (Vec::new(), Vec::new());
        for number in self.numbers()?.into_iter().rev() {
            let manifest = match self.manifest(number) {
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    damaged.extend((number > restored.number).then_some(number));
                    continue;
                }
                manifest => manifest?,
            };
            let is_later = if manifest.catalog.last_sequence > sequence {
                number >= restored.number || manifest.taken_ns >= restored.taken_ns
            } else {
                // The store may have lost commits, and used their sequences again.
                number > restored.number && manifest.taken_ns > restored.taken_ns
            };
            if is_later && self.history_id(&manifest) == self.history_id(restored) {
                later.push(manifest);
            }
        }
        // A continuous backup can go on after a single backup with a higher number.
        if let Some(continuous) = later.iter().position(|manifest| manifest.start.is_some())
            && later[continuous].taken_ns >= later[0].taken_ns
            && later[continuous].catalog.last_sequence > later[0].catalog.last_sequence
        {
            later[..=continuous].rotate_right(1);
        }
        Ok((later, damaged))
    }

    /// Whether the store may have lost commits between the backup with the number `earlier` and the `later`
    /// one, as in a power cut. `fork.rs` has the rules.
    fn may_have_lost_commits(&self, earlier: u64, later: &Manifest) -> Result<bool> {
        let earlier = self.manifest(earlier)?;
        let markers = self.markers()?;
        let timelines = self.timelines()?;
        Ok(reused_sequences(&earlier, later, &markers, &timelines).is_some())
    }

    /// Fails if the store may have lost the commit `sequence`, and given its sequence to another commit. The
    /// check compares consecutive backups in the history of the backup `covering`, which has such a commit.
    fn check_used_once(&self, sequence: Sequence, covering: u64) -> Result<()> {
        let history = self.history_id(&self.manifest(covering)?);
        let markers = self.markers()?;
        let timelines = self.timelines()?;
        // Of the backups so far, the one that was taken last. It need not have the highest number, because a
        // continuous backup can go on after a single backup.
        let mut latest: Option<Manifest> = None;
        for number in self.numbers()? {
            let manifest = match self.manifest(number) {
                Ok(manifest) if self.history_id(&manifest) == history => manifest,
                Ok(_) => continue,
                Err(error) if error.kind() == ErrorKind::Damaged => continue,
                Err(error) => return Err(error),
            };
            if let Some(earlier) = &latest
                && reused_sequences(earlier, &manifest, &markers, &timelines)
                    .is_some_and(|reused| reused.contains(&sequence))
            {
                let text = format!(
                    "the store may have lost commits between backups {} and {number} in {}, and used the sequence \
                     {sequence} twice; backup {covering} has such a commit, so give its number, or a time",
                    earlier.number,
                    self.dir.display(),
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            if latest.as_ref().is_none_or(|latest| latest.taken_ns <= manifest.taken_ns) {
                latest = Some(manifest);
            }
        }
        Ok(())
    }
}

/// A point, for messages.
pub(in crate::backup) fn describe(point: RestorePoint) -> String {
    match point {
        RestorePoint::Sequence(sequence) => format!("the state after commit {sequence}"),
        RestorePoint::Time(_) => "the state at that time".to_owned(),
    }
}
