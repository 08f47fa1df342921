//! Writes groups of calls as frames, and frees the segments that hold only purged records.
//!
//! The writer tracks the log as written, which lags behind the readers' index. Only the thread that runs the
//! queue uses it.
//!
//! Invariants: frames have the order of the calls. Only the oldest segments are freed, so no hole appears.
//! Their small records and retention watermark are first synced in a later segment. Then both copies of the
//! catalog drop the segments, and then the files are removed. A refusal on the way changes nothing, and the
//! next purge tries again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::operation::{Call, Operation};
use crate::env::Clock;
use crate::error::ErrorKind;
use crate::format::address::Address;
use crate::format::entry::Subject;
use crate::format::frame;
use crate::format::frame::FrameKind;
use crate::log::frame_entry::{FrameEntry, FrameValue};
use crate::log::frame_reader::NUMBER_BODY;
use crate::log::frame_writer::Buffers;
use crate::log::writer::{LogWriter, WriteFailure, WritePurpose};
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::planted::{Bug, inject, planted};

/// How many bytes to reserve and buffer at a time, rounded to whole frames. This bounds the memory of a
/// write.
const CHUNK_BYTES_MAX: u64 = 4 << 20;
/// The pause between two attempts on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_millis(100);
/// A frame of records ends after this many bytes.
const FRAME_BYTES: u64 = 1 << 20;
/// The most records in a frame.
const FRAME_RECORDS: usize = 8192;

/// Writes the frames of a record log.
#[derive(Debug)]
pub(super) struct RecordWriter {
    pub(super) writer: LogWriter,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) written: SegmentContents,
    /// Set if the log waits on a full disk. Becomes true when the log is closed, which ends the wait.
    pub(super) stop_waiting: Option<Arc<AtomicBool>>,
    /// Whether a purge of all records seals the active segment.
    pub(super) erases_purged: bool,
}

/// The contents of the segments.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentContents {
    /// For each segment with records, the number after the highest one.
    pub(super) ends: BTreeMap<SegmentId, u64>,
    /// The newest small record of each key.
    pub(super) small: BTreeMap<Bytes, SmallRecord>,
    /// The segment with the newest retention watermark.
    pub(super) watermark_segment: Option<SegmentId>,
}

/// The value of a small record, and the segment that holds it.
#[derive(Clone, Debug)]
pub(super) struct SmallRecord {
    pub(super) value: Bytes,
    pub(super) segment: SegmentId,
}

/// A finished write that the readers' index must learn.
#[derive(Debug)]
pub(super) enum WriteEvent {
    /// The addresses of the records from `first` on.
    Written { first: u64, addresses: Vec<Address> },
    /// The oldest waiting truncation was written.
    Truncated,
}

/// The contents of a future frame.
#[derive(Debug)]
pub(super) enum PendingFrame<'a> {
    Records { first: u64, records: Vec<&'a Bytes>, bytes: u64 },
    Truncate(u64),
    Purge(u64),
    Small(Vec<(&'a Bytes, &'a Bytes)>),
}

impl<'a> PendingFrame<'a> {
    /// Converts the calls of a group to frames. Consecutive calls of the same kind share frames.
    fn of(calls: &'a [Call]) -> Vec<Self> {
        let mut planned: Vec<Self> = Vec::new();
        for (at, call) in calls.iter().enumerate() {
            match &call.operation {
                Operation::Append { first, records } => {
                    for (number, record) in (*first..).zip(records) {
                        match planned.last_mut() {
                            Some(Self::Records { records, bytes, .. })
                                if *bytes < FRAME_BYTES && records.len() < FRAME_RECORDS =>
                            {
                                records.push(record);
                                *bytes += record.len() as u64;
                            }
                            _ => {
                                let bytes = record.len() as u64;
                                planned.push(Self::Records { first: number, records: vec![record], bytes });
                            }
                        }
                    }
                }
                Operation::Truncate { first } => planned.push(Self::Truncate(*first)),
                Operation::Purge { first_retained } => planned.push(Self::Purge(*first_retained)),
                // Nobody waits for this record and a later one replaces it. Without it, there are fewer and
                // larger frames.
                Operation::Small { key, .. } if call.lazy && is_replaced(key, &calls[at + 1..]) => {}
                Operation::Small { key, value } => match planned.last_mut() {
                    Some(Self::Small(small)) => small.push((key, value)),
                    _ => planned.push(Self::Small(vec![(key, value)])),
                },
            }
        }
        planned
    }

    /// The most bytes that the frame can take.
    fn bytes_max(&self, alignment: u64) -> u64 {
        let body = match self {
            Self::Records { records, .. } => {
                records.iter().map(|record| entry(&[0; 8], record).bytes_max(alignment)).sum()
            }
            Self::Truncate(_) | Self::Purge(_) => NUMBER_BODY,
            Self::Small(small) => {
                small.iter().map(|(key, value)| entry(key, value).bytes_max(alignment)).sum()
            }
        };
        frame::LENGTH + body
    }

    fn kind(&self) -> FrameKind {
        match self {
            Self::Records { .. } => FrameKind::Records,
            Self::Truncate(_) => FrameKind::Truncate,
            Self::Purge(_) => FrameKind::RetentionWatermark,
            Self::Small(_) => FrameKind::Small,
        }
    }
}

/// Whether a later call replaces the small record under this key, before any call that removes records. The
/// small record may describe these records, so a crash must not preserve the removal without it.
fn is_replaced(key: &Bytes, later: &[Call]) -> bool {
    let removes_records =
        |call: &&Call| matches!(call.operation, Operation::Truncate { .. } | Operation::Purge { .. });
    let replaces =
        |call: &Call| matches!(&call.operation, Operation::Small { key: other, .. } if other == key);
    inject!(Bug::SmallLeftOut, return later.iter().any(replaces));
    later.iter().take_while(|call| !removes_records(call)).any(replaces)
}

/// An entry with a value and a key. The key of a record is its number.
fn entry<'a>(key: &'a [u8], value: &'a [u8]) -> FrameEntry<'a> {
    let subject = Subject::Key(key);
    let value = FrameValue::Inline(value);
    FrameEntry { subject, value, deadline: None, moved: None, revision: None }
}

impl RecordWriter {
    /// Writes a group. Calls `report` when records become readable from the segments. Nothing is durable
    /// before [`LogWriter::sync`].
    pub(super) fn write(
        &mut self,
        calls: &[Call],
        report: &mut dyn FnMut(Vec<WriteEvent>),
    ) -> Result<(), WriteFailure> {
        let planned = PendingFrame::of(calls);
        self.write_frames(&planned, report)
    }

    pub(super) fn write_frames(
        &mut self,
        mut planned: &[PendingFrame<'_>],
        report: &mut dyn FnMut(Vec<WriteEvent>),
    ) -> Result<(), WriteFailure> {
        let alignment = self.writer.context.identity.alignment.bytes();
        while !planned.is_empty() {
            let mut count = 0;
            let mut bytes = 0;
            while let Some(pending) = planned.get(count) {
                let more = pending.bytes_max(alignment);
                if count > 0 && bytes + more > CHUNK_BYTES_MAX {
                    break;
                }
                count += 1;
                bytes += more;
            }
            let (chunk, rest) = planned.split_at(count);
            report(self.write_chunk(chunk, bytes)?);
            planned = rest;
        }
        Ok(())
    }

    /// Writes frames of at most `bytes` bytes into one segment.
    fn write_chunk(
        &mut self,
        planned: &[PendingFrame<'_>],
        bytes: u64,
    ) -> Result<Vec<WriteEvent>, WriteFailure> {
        let grows = planned.iter().any(|pending| matches!(pending, PendingFrame::Records { .. }));
        let purpose = match (grows, &self.stop_waiting) {
            (false, _) => WritePurpose::Maintenance,
            // The owner of a waiting log refuses puts early. Its remaining records are deletes, which free the disk.
            (true, Some(_)) => WritePurpose::Delete,
            (true, None) => WritePurpose::Ordinary,
        };
        self.reserve(bytes, purpose)?;
        let segment = Arc::clone(&self.writer.active.segment);
        let time = Timestamp(self.clock.wall_ns());
        let keys: Vec<Vec<[u8; 8]>> = planned.iter().map(number_keys).collect();
        let mut frames = self.writer.begin();
        let mut events = Vec::new();
        for (pending, keys) in planned.iter().zip(&keys) {
            if matches!(pending, PendingFrame::Truncate(_)) {
                events.push(WriteEvent::Truncated);
                inject!(Bug::TruncationNotLogged, continue);
            }
            let header = self.writer.next_header(pending.kind(), Sequence(0), time);
            match pending {
                PendingFrame::Records { first, records, .. } => {
                    let mut addresses = Vec::with_capacity(records.len());
                    let entries = keys.iter().zip(records).map(|(key, record)| entry(key, record));
                    frames.frame(header, entries, |position| addresses.push(segment.address(position.start)));
                    let end = self.written.ends.entry(segment.id).or_default();
                    *end = (*end).max(first + records.len() as u64);
                    events.push(WriteEvent::Written { first: *first, addresses });
                }
                PendingFrame::Truncate(first) => frames.plain_frame(header, &first.to_le_bytes()),
                PendingFrame::Purge(first_retained) => {
                    frames.plain_frame(header, &first_retained.to_le_bytes());
                    self.writer.state.retention_watermark =
                        self.writer.state.retention_watermark.max(Sequence(*first_retained));
                    self.written.watermark_segment = Some(segment.id);
                }
                PendingFrame::Small(small) => {
                    frames.frame(header, small.iter().map(|(key, value)| entry(key, value)), |_| {});
                    for &(key, value) in small {
                        let record = SmallRecord { value: value.clone(), segment: segment.id };
                        self.written.small.insert(key.clone(), record);
                    }
                }
            }
        }
        self.writer.write(frames)?;
        // No thread would free the buffers later.
        self.writer.buffers.trim(Buffers::IDLE_BYTES_MAX);
        segment.set_end(self.writer.active.tail);
        Ok(events)
    }

    /// Reserves space for frames. If the log waits on a full disk, retries until the disk has space. That is
    /// safe because none of these frames was written yet.
    fn reserve(&mut self, bytes: u64, purpose: WritePurpose) -> Result<(), WriteFailure> {
        loop {
            let refused = match self.writer.reserve(bytes, purpose) {
                Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => error,
                result => return result,
            };
            if self.stop_waiting.as_ref().is_none_or(|stop_waiting| stop_waiting.load(Ordering::Relaxed)) {
                return Err(WriteFailure::Refused(refused));
            }
            std::thread::sleep(DISK_FULL_RETRY);
        }
    }

    /// Appends a sync marker if no later frame has recorded the last sync.
    pub(super) fn append_marker_if_due(&mut self) -> Result<(), WriteFailure> {
        if self.writer.state.durable_watermark <= self.writer.written_watermark {
            return Ok(());
        }
        self.writer.append_sync_marker(Timestamp(self.clock.wall_ns()))?;
        self.writer.active.segment.set_end(self.writer.active.tail);
        Ok(())
    }

    /// Frees the unneeded segments. All written frames must be synced.
    ///
    /// # Errors
    ///
    /// Only fatal ones; a full disk is not an error.
    pub(super) fn free_segments(&mut self) -> Result<(), WriteFailure> {
        match self.try_free_segments() {
            Err(WriteFailure::Refused(_)) => Ok(()),
            result => result,
        }
    }

    fn try_free_segments(&mut self) -> Result<(), WriteFailure> {
        self.roll_if_purged()?;
        let freed = self.purged_segments();
        let (Some(first), Some(last)) = (freed.first(), freed.last()) else { return Ok(()) };
        let is_freed = |segment| (*first..=*last).contains(&segment);
        if !planted(Bug::CutBeforeSmall) {
            self.rewrite_needed(&is_freed)?;
        }
        let context = &self.writer.context;
        context.reserve.run_with_reserve(|_| {
            context.catalog.update(|catalog| {
                self.writer.record_state(catalog);
                catalog.segments.retain(|segment| !freed.contains(&segment.id));
            })
        })?;
        let held = context.segments.held();
        context.segments.change([], &freed);
        for segment in held.logs().iter().filter(|segment| freed.contains(&segment.id)) {
            self.written.ends.remove(&segment.id);
            // If this fails, the next open removes the file. Readers keep their maps.
            drop(context.environment.disk.remove_file(&segment.path));
        }
        // Restores the reserve before more of the disk is used.
        self.writer.context.reserve.replenish();
        inject!(Bug::CutBeforeSmall, self.rewrite_needed(&is_freed)?);
        Ok(())
    }

    /// Seals the active segment once all its records are purged. They would stay on the disk for as long as the log is
    /// quiet, and may hold secrets.
    fn roll_if_purged(&mut self) -> Result<(), WriteFailure> {
        let end = self.written.ends.get(&self.writer.active.segment.id);
        if !self.erases_purged || end.is_none_or(|end| *end > self.writer.state.retention_watermark.0) {
            return Ok(());
        }
        match self.writer.roll(0, WritePurpose::Ordinary) {
            // A full disk must not keep the earlier segments.
            Err(WriteFailure::Refused(_)) => Ok(()),
            rolled => rolled,
        }
    }

    /// The segments at the beginning of the log that have only purged records.
    fn purged_segments(&self) -> Vec<SegmentId> {
        let first_retained = self.writer.state.retention_watermark.0;
        let active = self.writer.active.segment.id;
        let held = self.writer.context.segments.held();
        let is_below =
            |segment: &SegmentId| self.written.ends.get(segment).is_none_or(|&end| end <= first_retained);
        let logs = held.logs().iter().map(|segment| segment.id);
        logs.take_while(|segment| *segment != active && is_below(segment)).collect()
    }

    /// Copies the small records and the retention watermark out of the segments to be freed, and syncs them.
    fn rewrite_needed(&mut self, is_freed: &dyn Fn(SegmentId) -> bool) -> Result<(), WriteFailure> {
        let small: Vec<(Bytes, Bytes)> = self
            .written
            .small
            .iter()
            .filter(|(_, record)| is_freed(record.segment))
            .map(|(key, record)| (key.clone(), record.value.clone()))
            .collect();
        let mut planned = Vec::new();
        if !small.is_empty() {
            planned.push(PendingFrame::Small(small.iter().map(|(key, value)| (key, value)).collect()));
        }
        let first_retained = self.writer.state.retention_watermark.0;
        if first_retained > 0 && self.written.watermark_segment.is_none_or(is_freed) {
            planned.push(PendingFrame::Purge(first_retained));
        }
        self.write_frames(&planned, &mut |_| {})?;
        self.writer.sync()
    }
}

/// The keys of a frame of records, which are their numbers.
fn number_keys(pending: &PendingFrame<'_>) -> Vec<[u8; 8]> {
    match pending {
        PendingFrame::Records { first, records, .. } => {
            (*first..).zip(records).map(|(number, _)| number.to_le_bytes()).collect()
        }
        _ => Vec::new(),
    }
}
