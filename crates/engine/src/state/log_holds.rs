//! Keeps compaction away from the log that a continuous backup has not copied yet.
//!
//! A *hold* names the last log segment that a backup has seen. Compaction takes the log from its beginning, so it
//! stops there. Another process holds a segment with a flag, and a client of a server with a lease.
//!
//! Invariant: a hold never costs a write. The store ignores it when it takes too much of the disk.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::log::head::Flag;
use crate::log::segment::Segment;
use crate::numbers::SegmentId;

/// A hold keeps at most this much, and at most half of the free space.
const HELD_BYTES_MAX: u64 = 4 << 30;
/// A lease ends an hour after its last renewal.
const LEASE_NS: u64 = 3_600 * 1_000_000_000;
/// A requested compaction waits for a backup with at most this time between its rounds. The default is ten seconds.
pub(crate) const FREQUENT_INTERVAL_MAX: Duration = Duration::from_secs(12);

/// The leases, by the name of their backup.
#[derive(Debug, Default)]
pub(crate) struct LogHolds(Mutex<BTreeMap<String, Lease>>);

#[derive(Debug)]
struct Lease {
    segment: SegmentId,
    /// In monotonic time.
    renewed_ns: u64,
}

impl StoreState {
    fn leases(&self) -> MutexGuard<'_, BTreeMap<String, Lease>> {
        let mut leases = self.log_holds.0.lock().unwrap_or_else(PoisonError::into_inner);
        leases.retain(|_, lease| lease.renewed_ns + LEASE_NS > self.environment.clock.monotonic_ns());
        leases
    }

    /// Renews the lease of a backup, and returns whether the log has the segment `copied`. If not, the lease stays
    /// where it is, or begins at the end of the log.
    pub(crate) fn hold_log(&self, backup: &str, copied: SegmentId) -> bool {
        let table = self.log.segments.held();
        let is_listed = |id: &SegmentId| table.logs().iter().any(|log| log.id == *id);
        let mut leases = self.leases();
        let earlier = leases.get(backup).map(|lease| lease.segment);
        let active = table.logs().last().map(|log| log.id);
        if let Some(segment) = [Some(copied), earlier, active].into_iter().flatten().find(is_listed) {
            let renewed_ns = self.environment.clock.monotonic_ns();
            leases.insert(backup.to_owned(), Lease { segment, renewed_ns });
        }
        is_listed(&copied)
    }

    /// Whether compaction must leave this log segment, and so all later ones, to a backup.
    pub(crate) fn is_held_for_backup(&self, segment: &Segment) -> bool {
        let is_leased = self.leases().values().any(|lease| lease.segment == segment.id);
        if !is_leased && !self.has_flag(Flag::Backup(segment.id)) {
            return false;
        }
        let table = self.log.segments.held();
        let held = table.logs().iter().filter(|log| log.id >= segment.id);
        let held_bytes: u64 = held.map(|log| log.disk_bytes() + table.stream_bytes(log)).sum();
        let free_bytes = self.log.reserve.free_bytes();
        held_bytes <= free_bytes.map_or(HELD_BYTES_MAX, |free| HELD_BYTES_MAX.min(free / 2))
    }

    /// Whether a flag is raised. A failed test counts as no, because the backup then reports a gap at worst.
    fn has_flag(&self, flag: Flag) -> bool {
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

    /// Whether a hold keeps a segment that has left the batch log.
    pub(crate) fn waits_for_backup(&self) -> bool {
        let table = self.log.segments.held();
        let sealed = table.logs().split_last().map_or(&[][..], |(_, sealed)| sealed);
        let mut unretained =
            sealed.iter().take_while(|log| log.last_sequence() < self.batches.oldest_or_next().0);
        unretained.any(|log| self.is_held_for_backup(log))
    }
}
