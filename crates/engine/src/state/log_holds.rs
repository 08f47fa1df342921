//! Keeps compaction away from the log that a continuous backup has not copied yet.
//!
//! The hold of a continuous backup names the last log segment that it has seen. Compaction takes log segments
//! only from the oldest on, so it stops at the first held segment.
//!
//! A hold has one of two forms:
//! - A backup in another process raises a flag for the segment, which this process can test.
//! - A backup that is a client of a server has a *lease* in this module, which `hold_log` renews.
//!
//! Invariant: a hold never makes a write fail. The store ignores a hold that keeps too much of the disk.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::log::head::Flag;
use crate::log::segment::Segment;
use crate::numbers::SegmentId;

/// A hold keeps at most this much, and at most half of the free space.
pub(super) const HELD_BYTES_MAX: u64 = 4 << 30;
/// A lease ends an hour after its last renewal.
const LEASE_NS: u64 = 3_600 * 1_000_000_000;
/// A backup is *frequent* if at most this time lies between its rounds; the default is ten seconds. A
/// compaction that the user requests waits for the next round of such a backup.
pub(crate) const FREQUENT_INTERVAL_MAX: Duration = Duration::from_secs(12);

/// The leases, by the name of their backup.
#[derive(Debug, Default)]
pub(crate) struct LogHolds(Mutex<BTreeMap<String, Lease>>);

#[derive(Debug)]
struct Lease {
    segment: SegmentId,
    /// The monotonic time of the last renewal.
    renewed_ns: u64,
}

impl StoreState {
    /// Locks the leases, and removes those that have ended.
    fn leases(&self) -> MutexGuard<'_, BTreeMap<String, Lease>> {
        let mut leases = self.log_holds.0.lock().unwrap_or_else(PoisonError::into_inner);
        leases.retain(|_, lease| lease.renewed_ns + LEASE_NS > self.environment.clock.monotonic_ns());
        leases
    }

    /// Renews the lease of a backup, and moves it to the segment `copied`. Returns whether the log still has
    /// that segment. If not, the lease stays on its segment, or goes to the active segment if the log lacks
    /// that one too.
    pub(crate) fn hold_log(&self, backup: &str, copied: SegmentId) -> bool {
        let table = self.log.segments.held();
        let is_in_log = |id: &SegmentId| table.logs().iter().any(|log| log.id == *id);
        let mut leases = self.leases();
        let leased = leases.get(backup).map(|lease| lease.segment);
        let active = table.logs().last().map(|log| log.id);
        let by_preference = [Some(copied), leased, active];
        if let Some(segment) = by_preference.into_iter().flatten().find(is_in_log) {
            let renewed_ns = self.environment.clock.monotonic_ns();
            leases.insert(backup.to_owned(), Lease { segment, renewed_ns });
        }
        is_in_log(&copied)
    }

    /// Whether compaction must leave this log segment, and so all later ones, to a backup.
    pub(crate) fn is_held_for_backup(&self, segment: &Segment) -> bool {
        let is_leased = self.leases().values().any(|lease| lease.segment == segment.id);
        if !is_leased && !self.has_flag(Flag::Backup(segment.id)) {
            return false;
        }
        let table = self.log.segments.held();
        let held_logs = table.logs().iter().filter(|log| log.id >= segment.id);
        let held_bytes: u64 = held_logs.map(|log| log.disk_bytes() + table.stream_bytes(log)).sum();
        let held_bytes_max = match self.log.reserve.free_bytes() {
            Some(free_bytes) => HELD_BYTES_MAX.min(free_bytes / 2),
            None => HELD_BYTES_MAX,
        };
        held_bytes <= held_bytes_max
    }

    /// Whether another process has raised a flag. If the test fails, the answer is no; at worst, the backup
    /// then reports a gap.
    pub(super) fn has_flag(&self, flag: Flag) -> bool {
        let Some(publisher) = self.log.catalog.publisher.get() else { return false };
        publisher.flags.is_raised(flag).unwrap_or(false)
    }

    /// Whether a backup is likely to move its hold within seconds.
    pub(crate) fn expects_backup_round(&self) -> bool {
        let now_ns = self.environment.clock.monotonic_ns();
        let age = |lease: &Lease| Duration::from_nanos(now_ns.saturating_sub(lease.renewed_ns));
        self.has_flag(Flag::FrequentBackup)
            || self.leases().values().any(|lease| age(lease) <= FREQUENT_INTERVAL_MAX)
    }

    /// Whether a hold keeps a sealed segment whose commits the store itself no longer retains.
    pub(crate) fn waits_for_backup(&self) -> bool {
        let table = self.log.segments.held();
        let Some((_active, sealed)) = table.logs().split_last() else { return false };
        let mut unretained =
            sealed.iter().take_while(|log| log.last_sequence() < self.batches.oldest_or_next().0);
        unretained.any(|log| self.is_held_for_backup(log))
    }
}
