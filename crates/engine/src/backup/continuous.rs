//! `Round`: decides which manifests one run of a backup writes, and which segments it needs for them.
//!
//! A single backup is one round with one new manifest. A continuous backup begins in the same way, with its
//! base. Each later round adds the new log with its streams, and replaces the manifest. It never adopts a
//! compaction, so every state since the base is a prefix of its log.
//!
//! Each replica of a cluster has its own incarnation and its own files. The *sender* is the store or the
//! replica that is backed up in this round.
//!
//! `Round::continuous` takes the first of these cases that applies:
//!
//! 1. The repository has no continuous backup of this history: begin a base.
//! 2. Another replica of the cluster made the last backup, and the sender's files reach back to its end:
//!    begin a base that starts at that end. This is a *bridge*.
//! 3. The sender's log does not continue the last backup: begin a base, and report the interruption.
//! 4. Extend the last backup. If it has become too large or too old, also copy a share of the next base. The
//!    round that copies the last share writes both manifests.
//!
//! The functions use four manifests:
//!
//! | manifest | describes |
//! | --- | --- |
//! | `current` | the store as it is now, after its compactions |
//! | `base` | the same, as the beginning of a new continuous backup |
//! | `previous` | the last continuous backup, as the repository has it |
//! | `extended` | `previous` with the log that the store has written since |
//!
//! Invariants: the log of a manifest has no hole. A new base begins exactly where its predecessor ends,
//! unless the store has dropped log that no round has copied. No round extends a backup that lacks a file for
//! good.

pub(super) mod bridge;

use std::time::Duration;

use super::markers::Markers;
use super::report::BackupInfo;
use super::repository::{Backups, incarnation_of, info};
use crate::error::{ErrorKind, Result};
use crate::format::backup::{Manifest, Start, length_of};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::identity::Identity;
use crate::format::segment_header::{self, SegmentKind};
use crate::numbers::{FrameNumber, Timestamp};

/// A backup gets a successor when it is larger than twice the store plus this many bytes. That bounds the
/// work of a restore.
const SLACK_BYTES: u64 = 1 << 30;
/// The copy of the next base is spread over about this time, so that no round delays the log for long.
const BASE_PERIOD: Duration = Duration::from_secs(3_600);
/// A round may always copy this much of the next base.
const BASE_BYTES_PER_ROUND_MIN: u64 = 64 << 20;

#[derive(Debug)]
pub(super) struct Round {
    /// The manifest that this round extends, as it was before.
    pub(super) previous: Option<Manifest>,
    /// The manifests to write, in this order. There are two if the round extends a backup and completes the
    /// next base. The extended backup then comes first.
    pub(super) manifests: Vec<Manifest>,
    /// The segments that the store has, and that the repository must have afterwards.
    pub(super) segments: Vec<SegmentDescription>,
    /// The earlier backup that the store cannot continue.
    pub(super) interrupted: Option<BackupInfo>,
    /// The end of another replica's backup, if the new manifest is to start there.
    pub(super) bridged: Option<Start>,
    /// Whether some of `segments` belong to a base that later rounds complete.
    pub(super) is_preparing_base: bool,
}

impl Round {
    /// A round that writes one new manifest.
    pub(super) fn of_new(manifest: Manifest) -> Self {
        Self {
            previous: None,
            segments: manifest.catalog.segments.clone(),
            manifests: vec![manifest],
            interrupted: None,
            bridged: None,
            is_preparing_base: false,
        }
    }

    /// The round that brings the continuous backup to `current`, the present state of the store. `current`
    /// has the next free number. A backup that covers `span_max` gets a successor. `interval` is the time
    /// between rounds.
    pub(super) fn continuous(
        backups: &Backups,
        mut current: Manifest,
        span_max: Duration,
        interval: Duration,
    ) -> Result<Self> {
        if current.catalog.time == Timestamp(0) {
            // No frame has recorded a time yet. The backup must not seem to reach back to 1970.
            let identity = Identity::decode(&current.catalog.identity);
            current.catalog.time = Timestamp(identity.map_or(0, |identity| identity.created_ns));
        }
        // The manifest of a new backup that would begin now.
        let base = Manifest { start: Some(Start::of(&current.catalog)), ..current };
        let Some(Predecessor { manifest: previous, is_newest }) = newest_continuous(backups, &base)? else {
            return Ok(Self::of_new(base));
        };
        let markers = backups.markers()?;
        if can_bridge(backups, &markers, &previous, &base)? {
            return Ok(Self { bridged: Some(Start::of(&previous.catalog)), ..Self::of_new(base) });
        }
        let Some(extended) = extend_if_whole(backups, &markers, &previous, &base)? else {
            return Ok(Self { interrupted: Some(info(&previous)), ..Self::of_new(base) });
        };

        let excess_bytes = extended.bytes().saturating_sub(base.bytes().saturating_mul(2) + SLACK_BYTES);
        let span = Duration::from_nanos(extended.catalog.time.0.saturating_sub(info(&extended).first_time.0));
        // A restore takes the highest number as the newest state. So a backup must also end once another
        // backup has a higher number.
        let needs_successor = excess_bytes > 0 || span >= span_max || !is_newest;
        // The successor must begin exactly where the extended backup ends. The two differ only if an idle
        // node has sent a state from before the end of the backup; see `extend`.
        let is_base_due = needs_successor && extended.catalog.last_frame == base.catalog.last_frame;

        // The store may have compacted some segments of the backup. The round asks only for the others.
        let segments = extended
            .catalog
            .segments
            .iter()
            .filter_map(|segment| same_file(&base, segment))
            .cloned()
            .collect();
        let mut round = Self { previous: Some(previous), segments, ..Self::of_new(extended) };
        if is_base_due {
            // The budget grows as the backup outgrows its limit. So the rounds finish the base even while
            // compactions keep replacing its segments.
            let budget_bytes = share_of_round(base.bytes(), interval).saturating_add(excess_bytes);
            round.prepare_base(backups, &markers, base, budget_bytes)?;
        }
        Ok(round)
    }

    /// Whether this round copies a base, or a part of one.
    pub(super) fn copies_base(&self) -> bool {
        let begins_backup = self.previous.is_none();
        let completes_next_base = self.manifests.len() > 1;
        begins_backup || self.is_preparing_base || completes_next_base
    }

    /// Adds the missing segments of `base` to this round, until their size reaches `budget_bytes`. If no
    /// segment is left over, it also adds the manifest of `base`.
    fn prepare_base(
        &mut self,
        backups: &Backups,
        markers: &Markers,
        base: Manifest,
        budget_bytes: u64,
    ) -> Result<()> {
        let mut planned_bytes = 0;
        let mut copied_earlier = Vec::new();
        for segment in &base.catalog.segments {
            let is_in_extended_backup = same_file(&self.manifests[0], segment).is_some();
            if is_in_extended_backup {
                continue;
            }
            if backups.has_file(segment, markers)? {
                copied_earlier.push(segment);
                continue;
            }
            if planned_bytes >= budget_bytes {
                self.is_preparing_base = true;
                return Ok(());
            }
            planned_bytes += length_of(segment);
            self.segments.push(segment.clone());
        }
        // A file that exists is verified again if it is in `self.segments`. Spend the remaining budget on
        // that. The scrub verifies the other files later.
        for segment in copied_earlier {
            planned_bytes += length_of(segment);
            if planned_bytes <= budget_bytes {
                self.segments.push(segment.clone());
            }
        }
        self.manifests.push(base);
        Ok(())
    }
}

/// The bytes of a base that one round copies: the same share of the base as `interval` is of `BASE_PERIOD`.
fn share_of_round(base_bytes: u64, interval: Duration) -> u64 {
    let share = u128::from(base_bytes).saturating_mul(interval.as_millis()) / BASE_PERIOD.as_millis();
    u64::try_from(share).unwrap_or(u64::MAX).max(BASE_BYTES_PER_ROUND_MIN)
}

/// The continuous backup that a round may extend.
struct Predecessor {
    manifest: Manifest,
    /// Whether no other backup of its history is newer.
    is_newest: bool,
}

/// The newest continuous backup with the same history as `base`: that of the same cluster, or of the same
/// incarnation of a store.
fn newest_continuous(backups: &Backups, base: &Manifest) -> Result<Option<Predecessor>> {
    let mut is_newest = true;
    for number in backups.numbers()?.into_iter().rev() {
        match backups.manifest(number) {
            Ok(manifest) if backups.history_id(&manifest) != backups.history_id(base) => {}
            Ok(manifest) if manifest.start.is_some() => return Ok(Some(Predecessor { manifest, is_newest })),
            // A single backup, which has no `start`.
            Ok(_) => is_newest = false,
            // A list or a restore reports the damage. It must not prevent new backups.
            Err(error) if error.kind() == ErrorKind::Damaged => is_newest = false,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Whether `base` comes from another replica than `previous`, and can start where `previous` ends.
fn can_bridge(backups: &Backups, markers: &Markers, previous: &Manifest, base: &Manifest) -> Result<bool> {
    let is_same_replica = incarnation_of(previous) == incarnation_of(base);
    if is_same_replica || markers.is_abandoned(previous) {
        return Ok(false);
    }
    // Within one timeline the cluster has lost no commit, so a sequence names the same state on all replicas.
    let is_same_timeline = backups.timelines()?.join(previous.number, base.number);
    Ok(is_same_timeline && bridge::reaches_back_to(&base.catalog, previous.catalog.last_sequence))
}

/// The segment of `manifest` that has the same file as `segment`: the same id, nonce and length.
fn same_file<'a>(manifest: &'a Manifest, segment: &SegmentDescription) -> Option<&'a SegmentDescription> {
    let candidate = manifest.catalog.segment(segment.id)?;
    let is_same = candidate.nonce == segment.nonce && length_of(candidate) == length_of(segment);
    is_same.then_some(candidate)
}

/// Calls [`extend`]. Also returns `None` if the result needs a file that neither the repository nor the store
/// has, or if `previous` is *abandoned*: an earlier attempt has found that the store has other bytes than a
/// sound file of that backup.
fn extend_if_whole(
    backups: &Backups,
    markers: &Markers,
    previous: &Manifest,
    current: &Manifest,
) -> Result<Option<Manifest>> {
    let Some(extended) = extend(previous, current) else { return Ok(None) };
    if markers.is_abandoned(previous) {
        return Ok(None);
    }
    for segment in &extended.catalog.segments {
        let is_in_store = same_file(current, segment).is_some();
        if !is_in_store && !backups.has_file(segment, markers)? {
            return Ok(None);
        }
    }
    Ok(Some(extended))
}

/// The manifest `previous` with the later log of `current`; `None` if that log does not continue `previous`.
fn extend(previous: &Manifest, current: &Manifest) -> Option<Manifest> {
    let old = &previous.catalog;
    let new = &current.catalog;
    if incarnation_of(previous) != incarnation_of(current) {
        return None;
    }
    // The epoch grows at each open for writing, so it shows a crash that may have lost commits.
    let has_same_commits = new.epoch == old.epoch && new.last_sequence == old.last_sequence;
    if has_same_commits && new.last_frame < old.last_frame {
        // An idle node sends its last snapshot, which can lack later frames that have no commit. The backup
        // stays as it is, if the snapshot ends in one of its segments.
        let new_last_log = new.of_kind(SegmentKind::Log).next_back()?;
        let is_in_backup = old.segment(new_last_log.id)?.nonce == new_last_log.nonce;
        return is_in_backup.then(|| previous.clone());
    }
    // The backup keeps its segments, and so also the commits and the versions that its base had retained.
    let mut catalog = Catalog {
        retention_watermark: old.retention_watermark,
        history: old.history,
        time: new.time.max(old.time),
        next_segment: new.next_segment.max(old.next_segment),
        segments: old.segments.clone(),
        ..new.clone()
    };
    let last_log = old.of_kind(SegmentKind::Log).next_back()?;
    match new.segment(last_log.id) {
        Some(in_store) if length_of(in_store) >= length_of(last_log) => {}
        // A recovery drops an empty segment.
        None if length_of(last_log) == segment_header::LENGTH => {
            catalog.segments.retain(|segment| segment.id != last_log.id);
        }
        // The store lacks the end of the backup's log. Only a comparison of these bytes could show that the
        // store was not set back to an older copy.
        Some(_) | None => return None,
    }
    add_later_segments(&mut catalog, last_log, new)?;
    Some(Manifest { taken_ns: current.taken_ns, catalog, ..*previous })
}

/// Adds to `catalog` the log of `new` from the segment `last_log` on, and the segments with its values.
/// Returns `None` if that log has a hole, or if a segment contradicts `catalog`.
fn add_later_segments(catalog: &mut Catalog, last_log: &SegmentDescription, new: &Catalog) -> Option<()> {
    let mut last_frame = last_frame_of(last_log);
    for segment in &new.segments {
        match segment.kind {
            SegmentKind::Compacted => continue,
            SegmentKind::Log if segment.id < last_log.id => continue,
            SegmentKind::Log => {
                let leaves_hole = segment.id > last_log.id && segment.first_frame != last_frame.next();
                if leaves_hole {
                    return None;
                }
                last_frame = last_frame_of(segment);
            }
            SegmentKind::Stream | SegmentKind::Linked => {}
        }
        match catalog.segment_mut(segment.id) {
            None => catalog.add(segment.clone()),
            // After a crash, a store uses the ids of its lost compactions again.
            Some(existing) if existing.nonce != segment.nonce => return None,
            // The segment has grown.
            Some(existing) if length_of(existing) < length_of(segment) => existing.clone_from(segment),
            Some(_) => {}
        }
    }
    let reaches_end = last_frame == new.last_frame;
    reaches_end.then_some(())
}

fn last_frame_of(segment: &SegmentDescription) -> FrameNumber {
    segment.sealed.unwrap_or_default().last_frame
}
