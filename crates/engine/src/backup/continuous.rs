//! Plans one round of a continuous backup, which follows the log of a store.
//!
//! A continuous backup begins as an ordinary one, its *base*. Each round adds the new log with its streams, and
//! replaces the record. It never adopts a compaction, so every state since the base is a prefix of its log. `cut`
//! restores such a prefix.
//!
//! Invariants: the log of a record has no hole. A new base begins exactly where its predecessor ends, unless the
//! store has dropped log that no round has copied. No round extends a backup that lacks a file for good.

pub(super) mod bridge;

use std::time::Duration;

use super::markers::Markers;
use super::report::BackupInfo;
use super::repository::{Backups, incarnation_of, info};
use crate::error::{ErrorKind, Result};
use crate::format::backup::{BackupRecord, Start, length_of};
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::identity::Identity;
use crate::format::segment_header::{self, SegmentKind};
use crate::numbers::{FrameNumber, Timestamp};

/// A backup gets a successor when it exceeds twice the store by this much. That bounds the work of a restore.
const SLACK_BYTES: u64 = 1 << 30;
/// The rounds of this time share the next base, so that the log does not wait for all of it.
const BASE_PERIOD: Duration = Duration::from_secs(3_600);
/// A round may always copy this much of the next base.
const BASE_BYTES_PER_ROUND_MIN: u64 = 64 << 20;

/// The work of one round.
#[derive(Debug)]
pub(super) struct Round {
    /// The record that this round extends, as it was before.
    pub(super) previous: Option<BackupRecord>,
    /// The records to write, in this order.
    pub(super) records: Vec<BackupRecord>,
    /// The segments that the store has, and that the repository must have afterwards.
    pub(super) segments: Vec<SegmentRecord>,
    /// The earlier backup that the store cannot continue.
    pub(super) interrupted: Option<BackupInfo>,
    /// The end of the backup of another replica, if the new record [reaches back](bridge) to there.
    pub(super) bridged: Option<Start>,
    /// Whether some of `segments` belong to a base that later rounds complete.
    pub(super) is_preparing_base: bool,
}

impl Round {
    /// A round that writes one new record.
    pub(super) fn of_new(record: BackupRecord) -> Self {
        Self {
            previous: None,
            segments: record.catalog.segments.clone(),
            records: vec![record],
            interrupted: None,
            bridged: None,
            is_preparing_base: false,
        }
    }

    /// The round that brings the continuous backup to the state `now`, which has the next free number.
    pub(super) fn continuous(
        backups: &Backups,
        mut now: BackupRecord,
        span_max: Duration,
        interval: Duration,
    ) -> Result<Self> {
        if now.catalog.time == Timestamp(0) {
            // No frame has recorded a time yet. The backup must not seem to reach back to 1970.
            now.catalog.time =
                Timestamp(Identity::decode(&now.catalog.identity).map_or(0, |it| it.created_ns));
        }
        let base = BackupRecord { start: Some(Start::of(&now.catalog)), ..now };
        let Some(Predecessor { record: previous, is_newest }) = newest_continuous(backups, &base)? else {
            return Ok(Self::of_new(base));
        };
        let markers = backups.markers()?;
        if incarnation_of(&previous) != incarnation_of(&base)
            && !markers.is_abandoned(&previous)
            && backups.timelines()?.join(previous.number, base.number)
            && bridge::reaches_back_to(&base.catalog, previous.catalog.last_sequence)
        {
            return Ok(Self { bridged: Some(Start::of(&previous.catalog)), ..Self::of_new(base) });
        }
        let Some(extended) = extend_if_whole(backups, &markers, &previous, &base)? else {
            return Ok(Self { interrupted: Some(info(&previous)), ..Self::of_new(base) });
        };
        let excess_bytes = extended.bytes().saturating_sub(base.bytes().saturating_mul(2) + SLACK_BYTES);
        let span = Duration::from_nanos(extended.catalog.time.0.saturating_sub(info(&extended).first_time.0));
        // A restore takes the highest number as the newest state, so a backup ends once it has a successor.
        let is_base_due = (excess_bytes > 0 || span >= span_max || !is_newest)
            && extended.catalog.last_frame == base.catalog.last_frame;
        let segments =
            extended.catalog.segments.iter().filter_map(|it| same_file(&base, it)).cloned().collect();
        let mut round = Self { previous: Some(previous), segments, ..Self::of_new(extended) };
        if is_base_due {
            // The budget grows with the delay, so that the rounds overtake the compactions.
            let budget_bytes = share_of_round(base.bytes(), interval).saturating_add(excess_bytes);
            round.prepare_base(backups, &markers, base, budget_bytes)?;
        }
        Ok(round)
    }

    /// Whether this round copies a base, or a part of one.
    pub(super) fn copies_base(&self) -> bool {
        self.previous.is_none() || self.is_preparing_base || self.records.len() > 1
    }

    /// Adds the missing segments of `base` until they exceed the budget. With the last one, it adds the record.
    fn prepare_base(
        &mut self,
        backups: &Backups,
        markers: &Markers,
        base: BackupRecord,
        budget_bytes: u64,
    ) -> Result<()> {
        let mut bytes = 0;
        let mut prepared = Vec::new();
        for segment in &base.catalog.segments {
            if same_file(&self.records[0], segment).is_some() {
                continue;
            }
            if backups.has_file(segment, markers)? {
                prepared.push(segment);
                continue;
            }
            if bytes >= budget_bytes {
                self.is_preparing_base = true;
                return Ok(());
            }
            bytes += length_of(segment);
            self.segments.push(segment.clone());
        }
        // The rest of the budget rereads the files that earlier rounds have copied. The scrub takes the others.
        for segment in prepared {
            bytes += length_of(segment);
            if bytes <= budget_bytes {
                self.segments.push(segment.clone());
            }
        }
        self.records.push(base);
        Ok(())
    }
}

/// The bytes of a base that one round copies.
fn share_of_round(base_bytes: u64, interval: Duration) -> u64 {
    let share = u128::from(base_bytes).saturating_mul(interval.as_millis()) / BASE_PERIOD.as_millis();
    u64::try_from(share).unwrap_or(u64::MAX).max(BASE_BYTES_PER_ROUND_MIN)
}

/// The continuous backup that a round may extend.
struct Predecessor {
    record: BackupRecord,
    /// Whether no other backup of its history is newer.
    is_newest: bool,
}

/// The newest continuous backup in the history of `now`.
fn newest_continuous(backups: &Backups, now: &BackupRecord) -> Result<Option<Predecessor>> {
    let mut is_newest = true;
    for number in backups.numbers()?.into_iter().rev() {
        match backups.record(number) {
            Ok(record) if backups.history_id(&record) != backups.history_id(now) => {}
            Ok(record) if record.start.is_some() => return Ok(Some(Predecessor { record, is_newest })),
            Ok(_) => is_newest = false,
            // A list or a restore reports the damage. It must not prevent new backups.
            Err(error) if error.kind() == ErrorKind::Damaged => is_newest = false,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// The segment of `record` that has the same file as `segment`.
fn same_file<'a>(record: &'a BackupRecord, segment: &SegmentRecord) -> Option<&'a SegmentRecord> {
    let listed = record.catalog.record(segment.id)?;
    (listed.nonce == segment.nonce && length_of(listed) == length_of(segment)).then_some(listed)
}

/// As [`extend`], but `None` also if the result needs a file that neither the repository nor the store has.
fn extend_if_whole(
    backups: &Backups,
    markers: &Markers,
    previous: &BackupRecord,
    now: &BackupRecord,
) -> Result<Option<BackupRecord>> {
    let Some(extended) = extend(previous, now) else { return Ok(None) };
    if markers.is_abandoned(previous) {
        return Ok(None);
    }
    for segment in &extended.catalog.segments {
        if same_file(now, segment).is_none() && !backups.has_file(segment, markers)? {
            return Ok(None);
        }
    }
    Ok(Some(extended))
}

/// `previous` with the later log of `now`; `None` if that log does not continue it.
fn extend(previous: &BackupRecord, now: &BackupRecord) -> Option<BackupRecord> {
    let old = &previous.catalog;
    let new = &now.catalog;
    if incarnation_of(previous) != incarnation_of(now) {
        return None;
    }
    if (new.epoch, new.last_sequence) == (old.epoch, old.last_sequence) && new.last_frame < old.last_frame {
        // An idle node sends its last snapshot, which can lack frames without a commit.
        let last = new.of_kind(SegmentKind::Log).next_back()?;
        return (old.record(last.id)?.nonce == last.nonce).then(|| previous.clone());
    }
    let mut catalog = Catalog {
        retention_watermark: old.retention_watermark,
        history: old.history,
        time: new.time.max(old.time),
        next_segment: new.next_segment.max(old.next_segment),
        segments: old.segments.clone(),
        ..new.clone()
    };
    let last = old.of_kind(SegmentKind::Log).next_back()?;
    match new.record(last.id) {
        Some(same) if length_of(same) >= length_of(last) => {}
        // A recovery drops an empty segment.
        None if length_of(last) == segment_header::LENGTH => catalog.segments.retain(|it| it.id != last.id),
        // Only a comparison of that segment shows that the store was not set back to a copy.
        Some(_) | None => return None,
    }
    // Add the later log, which must have no hole, and the segments with values.
    let mut last_frame = last_frame_of(last);
    for segment in &new.segments {
        match segment.kind {
            SegmentKind::Compacted => continue,
            SegmentKind::Log if segment.id < last.id => continue,
            SegmentKind::Log if segment.id > last.id && segment.first_frame != last_frame.next() => {
                return None;
            }
            SegmentKind::Log => last_frame = last_frame_of(segment),
            SegmentKind::Stream | SegmentKind::Linked => {}
        }
        match catalog.record_mut(segment.id) {
            None => catalog.add(segment.clone()),
            // After a crash, a store uses the ids of its lost compactions again.
            Some(known) if known.nonce != segment.nonce => return None,
            Some(known) if length_of(known) < length_of(segment) => known.clone_from(segment),
            Some(_) => {}
        }
    }
    let record = BackupRecord { taken_ns: now.taken_ns, catalog, ..*previous };
    (last_frame == new.last_frame).then_some(record)
}

fn last_frame_of(segment: &SegmentRecord) -> FrameNumber {
    segment.sealed.unwrap_or_default().last_frame
}
