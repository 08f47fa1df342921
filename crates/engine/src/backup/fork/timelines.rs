//! `Timelines`: records where a cluster may have lost commits between two backups.
//!
//! Replicas share no file, so their backups cannot be compared. But a cluster takes back no commit, unless an operator
//! recovers it, which changes its id, or sets all its disks back. Either begins a new timeline: an empty file that is
//! named after its first backup and the id. Version 0.1.1 ignores these files.
//!
//! Invariant: within a timeline, a sequence names one commit. Its file is durable before its first record.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::backup::repository::Backups;
use crate::backup::transfer::remove_if_present;
use crate::error::{ErrorKind, Result};
use crate::format::backup::{BackupRecord, Owner};
use crate::log::catalog_file::write_file;

const SUFFIX: &str = ".timeline";
/// The backup of a follower can have a state that is this much older than its time.
const LAG_NS_MAX: u64 = 60_000_000_000;

/// The id of the cluster in each timeline, by the number of its first backup.
#[derive(Debug)]
pub(in crate::backup) struct Timelines(BTreeMap<u64, [u8; 16]>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Timeline {
    /// The number of its first backup.
    first: u64,
    cluster_id: [u8; 16],
}

impl Timelines {
    /// The timelines among the files of a repository.
    pub(in crate::backup) fn among<'n>(names: impl IntoIterator<Item = &'n String>) -> Self {
        Self(names.into_iter().filter_map(|name| parse(name)).collect())
    }

    pub(in crate::backup) fn first_cluster(&self) -> Option<[u8; 16]> {
        self.0.values().next().copied()
    }

    /// Whether two backups are known to lie in the same timeline.
    pub(in crate::backup) fn join(&self, one: u64, other: u64) -> bool {
        self.of(one).is_some() && self.of(one) == self.of(other)
    }

    /// Whether the cluster has gone back between two backups, without a recovery.
    pub(in crate::backup) fn has_rollback(&self, one: u64, other: u64) -> bool {
        let (Some(one), Some(other)) = (self.of(one), self.of(other)) else { return false };
        one.first != other.first && one.cluster_id == other.cluster_id
    }

    /// The timeline of the backup with this number.
    fn of(&self, number: u64) -> Option<Timeline> {
        let (&first, &cluster_id) = self.0.range(..=number).next_back()?;
        Some(Timeline { first, cluster_id })
    }
}

fn parse(name: &str) -> Option<(u64, [u8; 16])> {
    let (first, id) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some((first.parse().ok()?, u128::from_str_radix(id, 16).ok()?.to_be_bytes()))
}

impl Backups {
    pub(in crate::backup) fn timelines(&self) -> Result<Timelines> {
        Ok(Timelines::among(&self.names_in(&self.dir)?))
    }

    /// Begins a timeline with the backup `next` of this cluster, unless it continues the last one. The caller must
    /// hold the lock.
    pub(in crate::backup) fn record_timeline(&self, cluster_id: [u8; 16], next: &BackupRecord) -> Result<()> {
        let mut timelines = self.timelines()?;
        // The timelines from this number on have no backup yet, or not any more. The next backup takes their place.
        let unused = timelines.0.split_off(&next.number);
        let former =
            timelines.of(next.number).map_or(self.owner, |timeline| Owner::Cluster(timeline.cluster_id));
        let continues = former == Owner::Cluster(cluster_id) && unused.is_empty() && !self.is_behind(next)?;
        if continues && !timelines.0.is_empty() {
            return Ok(());
        }
        // A cluster that still has its first id has not been recovered since the backups of 0.1.1.
        let first = if continues { 1 } else { next.number };
        if unused.get(&first) != Some(&cluster_id) {
            write_file(self.disk(), &self.timeline_file(first, cluster_id), &[], true)?;
            self.sync(&self.dir)?;
        }
        for (number, id) in unused.into_iter().filter(|timeline| *timeline != (first, cluster_id)) {
            remove_if_present(self.disk(), &self.timeline_file(number, id))?;
        }
        Ok(())
    }

    /// Records that the cluster has lost commits before the backup `first`.
    pub(in crate::backup) fn record_rollback(&self, first: u64) -> Result<()> {
        let Some(timeline) = self.timelines()?.of(first) else { return Ok(()) };
        write_file(self.disk(), &self.timeline_file(first, timeline.cluster_id), &[], true)?;
        self.sync(&self.dir)
    }

    /// Whether `next` lacks commits that the backup before it has, although it is no older.
    fn is_behind(&self, next: &BackupRecord) -> Result<bool> {
        match self.record(next.number - 1) {
            Ok(last) => {
                let is_later = last.catalog.time < next.catalog.time
                    || last.taken_ns.saturating_add(LAG_NS_MAX) < next.taken_ns;
                Ok(is_later && next.catalog.last_sequence < last.catalog.last_sequence)
            }
            Err(error) if matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::Damaged) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn timeline_file(&self, first: u64, cluster_id: [u8; 16]) -> PathBuf {
        self.dir.join(format!("{first:08}-{:032x}{SUFFIX}", u128::from_be_bytes(cluster_id)))
    }
}
