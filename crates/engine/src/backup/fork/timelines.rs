//! `Timelines`: records where a cluster may have lost commits between two backups.
//!
//! A restore to a sequence must know whether the cluster has used that sequence twice. Replicas share no
//! file, so their backups cannot be compared. But a cluster loses commits in only two ways:
//!
//! - An operator *recovers* it, which changes the id of the cluster.
//! - An operator sets all its disks back to older copies. This is a *rollback*, and it keeps the id.
//!
//! Either begins a new timeline. The repository has an empty file for each timeline, named after the number
//! of its first backup and the id of the cluster. For example, `00000001-A.timeline` and
//! `00000007-A.timeline` show a rollback of cluster A between the backups 6 and 7. Version 0.1.1 ignores
//! these files.
//!
//! Invariant: within a timeline, a sequence names one commit. The file of a timeline is durable before its
//! first manifest.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::backup::repository::Backups;
use crate::backup::transfer::remove_if_present;
use crate::error::{ErrorKind, Result};
use crate::format::backup::{Manifest, Owner};
use crate::log::catalog_file::write_file;

const SUFFIX: &str = ".timeline";
/// A follower lags behind its leader, so its backup can have a state from this long before the backup was
/// taken.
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

    /// The id of the cluster in the oldest timeline.
    pub(in crate::backup) fn first_cluster(&self) -> Option<[u8; 16]> {
        self.0.values().next().copied()
    }

    /// Whether two backups are known to lie in the same timeline.
    pub(in crate::backup) fn join(&self, one: u64, other: u64) -> bool {
        self.of(one).is_some() && self.of(one) == self.of(other)
    }

    /// Whether two backups lie in different timelines with the same cluster id, so that a rollback is between
    /// them.
    pub(in crate::backup) fn has_rollback(&self, one: u64, other: u64) -> bool {
        let (Some(one), Some(other)) = (self.of(one), self.of(other)) else { return false };
        one.first != other.first && one.cluster_id == other.cluster_id
    }

    fn of(&self, number: u64) -> Option<Timeline> {
        let (&first, &cluster_id) = self.0.range(..=number).next_back()?;
        Some(Timeline { first, cluster_id })
    }
}

/// The number of the first backup and the cluster id in the name of a timeline; `None` for any other file.
fn parse(name: &str) -> Option<(u64, [u8; 16])> {
    let (first, id) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some((first.parse().ok()?, u128::from_str_radix(id, 16).ok()?.to_be_bytes()))
}

impl Backups {
    pub(in crate::backup) fn timelines(&self) -> Result<Timelines> {
        Ok(Timelines::among(&self.names_in(&self.dir)?))
    }

    /// Makes sure that the backup `next` of this cluster lies in the right timeline, before its manifest is
    /// written. It begins a new timeline unless `next` continues the last one. The caller must hold the lock
    /// of the repository.
    pub(in crate::backup) fn record_timeline(&self, cluster_id: [u8; 16], next: &Manifest) -> Result<()> {
        let Timelines(mut by_first_backup) = self.timelines()?;
        // The timelines from this number on are unused: their backups have failed or were removed. They still
        // show that commits may have been lost, so `next` begins a timeline in their place.
        let unused = by_first_backup.split_off(&next.number);
        let former_owner = match by_first_backup.values().next_back() {
            Some(id) => Owner::Cluster(*id),
            None => self.owner,
        };
        let is_same_cluster = former_owner == Owner::Cluster(cluster_id);
        let continues = is_same_cluster && unused.is_empty() && !self.is_behind(next)?;
        if continues && !by_first_backup.is_empty() {
            return Ok(());
        }
        // If `next` continues, the repository has no timeline yet, and any earlier backups are those of
        // 0.1.1. The cluster still has its first id, so it was not recovered, and one timeline covers them
        // all.
        let first = if continues { 1 } else { next.number };
        let has_file = unused.get(&first) == Some(&cluster_id);
        if !has_file {
            self.write_timeline(first, cluster_id)?;
        }
        for (number, id) in unused {
            let is_new_timeline = number == first && id == cluster_id;
            if !is_new_timeline {
                remove_if_present(self.disk(), &self.timeline_file(number, id))?;
            }
        }
        Ok(())
    }

    /// Records that the cluster has lost commits before the backup `first`.
    pub(in crate::backup) fn record_rollback(&self, first: u64) -> Result<()> {
        let Some(timeline) = self.timelines()?.of(first) else { return Ok(()) };
        self.write_timeline(first, timeline.cluster_id)
    }

    /// Durably creates the file of a timeline that begins with the backup `first`.
    fn write_timeline(&self, first: u64, cluster_id: [u8; 16]) -> Result<()> {
        write_file(self.disk(), &self.timeline_file(first, cluster_id), &[])?;
        self.sync_dir(&self.dir)
    }

    /// Whether `next` has a later state than the previous backup, and yet fewer commits. That shows a
    /// rollback.
    fn is_behind(&self, next: &Manifest) -> Result<bool> {
        match self.manifest(next.number - 1) {
            Ok(previous) => {
                let has_later_store_time = previous.catalog.time < next.catalog.time;
                let is_taken_much_later = previous.taken_ns.saturating_add(LAG_NS_MAX) < next.taken_ns;
                let has_fewer_commits = next.catalog.last_sequence < previous.catalog.last_sequence;
                Ok((has_later_store_time || is_taken_much_later) && has_fewer_commits)
            }
            Err(error) if matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::Damaged) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn timeline_file(&self, first: u64, cluster_id: [u8; 16]) -> PathBuf {
        self.dir.join(format!("{first:08}-{:032x}{SUFFIX}", u128::from_be_bytes(cluster_id)))
    }
}
