//! Writes the calls of a record log to its segments, and frees the segments that hold only purged records.
//!
//! A purge raises the retention watermark, which is here the number of the first retained record.
//!
//! Only the thread that runs the queue of the log uses the writer. That thread passes all waiting calls to
//! `RecordWriter::write`, which plans their frames and writes the frames in chunks. Readers see a call as
//! soon as it is queued, so the writer lags behind their index and has its own account of the segments.
//!
//! A write can fail in two ways. A *refused* write, as on a full disk, has changed nothing. After a *fatal*
//! failure, the state of the disk is unknown. Either one ends the log if it hits the frames of calls, but the
//! log can be set to wait for space on a full disk instead (`stop_waiting`).
//!
//! After a purge, the same thread calls `RecordWriter::free_segments`:
//!
//! 1. It finds the oldest segments whose records are all purged.
//! 2. It copies their small records and their retention watermark to the active segment, and syncs.
//! 3. It removes the segments from both copies of the catalog.
//! 4. It removes their files.
//!
//! Invariants: frames have the order of the calls. Only the oldest segments are freed, so no hole appears. If
//! a step is refused, for example on a full disk, the segments stay and the next purge tries again.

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
    /// The contents of the segments so far, without the calls that are still queued.
    pub(super) written: SegmentContents,
    /// `Some` if writes wait for space on a full disk. The close of the log sets the flag to end the wait.
    pub(super) stop_waiting: Option<Arc<AtomicBool>>,
    /// Whether a purge of all records seals the active segment.
    pub(super) erases_purged: bool,
}

/// Which segment holds what. The writer needs this to decide which segments it can free.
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
    /// The records from the number `first` on were written at these addresses.
    Written { first: u64, addresses: Vec<Address> },
    /// The oldest waiting truncation was written.
    Truncated,
}

/// The contents of a frame that is yet to be written.
#[derive(Debug)]
pub(super) enum PendingFrame<'a> {
    /// Consecutive records, numbered from `first`. `bytes` is their total length.
    Records { first: u64, records: Vec<&'a Bytes>, bytes: u64 },
    /// Removes the records from this number on.
    Truncate(u64),
    /// Drops the records before this number.
    Purge(u64),
    /// The keys and values of small records.
    Small(Vec<(&'a Bytes, &'a Bytes)>),
}

impl<'a> PendingFrame<'a> {
    /// Converts the calls of a group to frames. Consecutive appends share frames, and so do consecutive small
    /// records.
    fn plan(calls: &'a [Call]) -> Vec<Self> {
        let mut frames: Vec<Self> = Vec::new();
        for (position, call) in calls.iter().enumerate() {
            match &call.operation {
                Operation::Append { first, records } => {
                    for (number, record) in (*first..).zip(records) {
                        Self::add_record(&mut frames, number, record);
                    }
                }
                Operation::Truncate { first } => frames.push(Self::Truncate(*first)),
                Operation::Purge { first_retained } => frames.push(Self::Purge(*first_retained)),
                // Nobody waits for a lazy call, so its small record is left out if a later call replaces it.
                // That gives fewer and larger frames.
                Operation::Small { key, .. }
                    if call.lazy && is_replaced_later(key, &calls[position + 1..]) => {}
                Operation::Small { key, value } => match frames.last_mut() {
                    Some(Self::Small(small)) => small.push((key, value)),
                    _ => frames.push(Self::Small(vec![(key, value)])),
                },
            }
        }
        frames
    }

    /// Adds a record to the last frame, if that frame holds records and is not full. Otherwise begins a new
    /// frame.
    fn add_record(frames: &mut Vec<Self>, number: u64, record: &'a Bytes) {
        let length = record.len() as u64;
        match frames.last_mut() {
            Some(Self::Records { records, bytes, .. })
                if *bytes < FRAME_BYTES && records.len() < FRAME_RECORDS =>
            {
                records.push(record);
                *bytes += length;
            }
            _ => frames.push(Self::Records { first: number, records: vec![record], bytes: length }),
        }
    }

    /// The most bytes that the frame can take.
    fn bytes_max(&self, alignment: u64) -> u64 {
        let body = match self {
            Self::Records { records, .. } => {
                // The key of a record is its number. Only the length of that key matters here.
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

/// Whether one of the `later` calls replaces the small record under `key`, before any call that removes
/// records. A small record may describe the removed records, so the removal must not survive a crash without
/// that small record.
fn is_replaced_later(key: &Bytes, later: &[Call]) -> bool {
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
    /// Writes the frames of `calls`. Calls `report` after each chunk, whose records are then readable from
    /// the segments. Nothing is durable before [`LogWriter::sync`].
    pub(super) fn write(
        &mut self,
        calls: &[Call],
        report: &mut dyn FnMut(Vec<WriteEvent>),
    ) -> Result<(), WriteFailure> {
        let pending_frames = PendingFrame::plan(calls);
        self.write_frames(&pending_frames, report)
    }

    /// Writes frames in chunks of at most `CHUNK_BYTES_MAX`. A longer frame is a chunk of its own.
    pub(super) fn write_frames(
        &mut self,
        mut unwritten: &[PendingFrame<'_>],
        report: &mut dyn FnMut(Vec<WriteEvent>),
    ) -> Result<(), WriteFailure> {
        let alignment = self.writer.context.identity.alignment.bytes();
        while !unwritten.is_empty() {
            let mut chunk_length = 0;
            let mut chunk_bytes = 0;
            for pending in unwritten {
                let frame_bytes = pending.bytes_max(alignment);
                if chunk_length > 0 && chunk_bytes + frame_bytes > CHUNK_BYTES_MAX {
                    break;
                }
                chunk_length += 1;
                chunk_bytes += frame_bytes;
            }
            let (chunk, later_frames) = unwritten.split_at(chunk_length);
            let events = self.write_chunk(chunk, chunk_bytes)?;
            report(events);
            unwritten = later_frames;
        }
        Ok(())
    }

    /// The purpose of writing these frames, which decides how much of the disk reserve the write may use.
    fn purpose_of(&self, pending_frames: &[PendingFrame<'_>]) -> WritePurpose {
        let has_records =
            pending_frames.iter().any(|pending| matches!(pending, PendingFrame::Records { .. }));
        let waits_for_space = self.stop_waiting.is_some();
        if !has_records {
            WritePurpose::Maintenance
        } else if waits_for_space {
            // The program that uses such a log refuses puts before the disk is full. The records that still
            // arrive are deletes, which free the disk.
            WritePurpose::Delete
        } else {
            WritePurpose::Ordinary
        }
    }

    /// Writes frames that take at most `bytes` together into one segment. Returns the events for the readers'
    /// index.
    fn write_chunk(
        &mut self,
        pending_frames: &[PendingFrame<'_>],
        bytes: u64,
    ) -> Result<Vec<WriteEvent>, WriteFailure> {
        let purpose = self.purpose_of(pending_frames);
        self.reserve(bytes, purpose)?;

        let segment = Arc::clone(&self.writer.active.segment);
        let time = Timestamp(self.clock.wall_ns());
        // The entries borrow their keys, so the keys are built before the frames.
        let keys_by_frame: Vec<Vec<[u8; 8]>> = pending_frames.iter().map(number_keys).collect();
        let mut frames = self.writer.begin();
        let mut events = Vec::new();
        for (pending, keys) in pending_frames.iter().zip(&keys_by_frame) {
            if matches!(pending, PendingFrame::Truncate(_)) {
                events.push(WriteEvent::Truncated);
                inject!(Bug::TruncationNotLogged, continue);
            }
            // The frames of a record log are not commits, so they have no sequence.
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
                    // The writer is that of a store, so it keeps this record number as a `Sequence`.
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

        self.writer.write(&mut frames)?;
        // A record log has no background task that would shrink the buffers later.
        self.writer.buffers.trim(Buffers::IDLE_BYTES_MAX);
        segment.set_end(self.writer.active.tail);
        Ok(events)
    }

    /// Reserves space for frames. If the log waits on a full disk, retries until the disk has space. That is
    /// safe because none of these frames was written yet.
    fn reserve(&mut self, bytes: u64, purpose: WritePurpose) -> Result<(), WriteFailure> {
        loop {
            let disk_full = match self.writer.reserve(bytes, purpose) {
                Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => error,
                result => return result,
            };
            let may_wait = self.stop_waiting.as_ref().is_some_and(|stop| !stop.load(Ordering::Relaxed));
            if !may_wait {
                return Err(WriteFailure::Refused(disk_full));
            }
            std::thread::sleep(DISK_FULL_RETRY);
        }
    }

    /// Appends a sync marker, a frame that records how far the log is durable, unless another frame has
    /// recorded the last sync already.
    pub(super) fn append_marker_if_due(&mut self) -> Result<(), WriteFailure> {
        // `durable_watermark` is how far the log is synced, and `written_watermark` how far a frame says so.
        if self.writer.state.durable_watermark <= self.writer.written_watermark {
            return Ok(());
        }
        self.writer.append_sync_marker(Timestamp(self.clock.wall_ns()))?;
        self.writer.active.segment.set_end(self.writer.active.tail);
        Ok(())
    }

    /// Frees the oldest segments whose records are all purged. All written frames must be synced.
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
        // `planted` is false, and `inject!` does nothing, unless a crash test has planted that bug.
        if !planted(Bug::CutBeforeSmall) {
            self.copy_out_of_freed(&is_freed)?;
        }

        let context = &self.writer.context;
        context.reserve.run_with_reserve(|_| {
            context.catalog.update(|catalog| {
                self.writer.record_state(catalog);
                catalog.segments.retain(|segment| !freed.contains(&segment.id));
            })
        })?;

        // The table from before the change still has the paths of the freed segments.
        let old_table = context.segments.held();
        context.segments.change([], &freed);
        for segment in old_table.logs().iter().filter(|segment| freed.contains(&segment.id)) {
            self.written.ends.remove(&segment.id);
            // If this fails, the next open removes the file. Readers keep their maps.
            drop(context.environment.disk.remove_file(&segment.path));
        }
        // Restores the reserve before more of the disk is used.
        self.writer.context.reserve.replenish();
        inject!(Bug::CutBeforeSmall, self.copy_out_of_freed(&is_freed)?);
        Ok(())
    }

    /// If `erases_purged` is set, seals the active segment once all its records are purged, so that it can be
    /// freed. Otherwise those records, which may hold secrets, would stay on the disk for as long as the log
    /// is quiet.
    fn roll_if_purged(&mut self) -> Result<(), WriteFailure> {
        let first_retained = self.writer.state.retention_watermark.0;
        let records_end = self.written.ends.get(&self.writer.active.segment.id);
        let is_purged = records_end.is_some_and(|end| *end <= first_retained);
        if !self.erases_purged || !is_purged {
            return Ok(());
        }
        match self.writer.roll(0, WritePurpose::Ordinary) {
            // If the disk has no space for a new segment, the caller must still free the earlier ones.
            Err(WriteFailure::Refused(_)) => Ok(()),
            rolled => rolled,
        }
    }

    /// The segments at the beginning of the log that have only purged records.
    fn purged_segments(&self) -> Vec<SegmentId> {
        let first_retained = self.writer.state.retention_watermark.0;
        let active = self.writer.active.segment.id;
        let table = self.writer.context.segments.held();
        let is_purged =
            |segment: &SegmentId| self.written.ends.get(segment).is_none_or(|&end| end <= first_retained);
        let logs = table.logs().iter().map(|segment| segment.id);
        logs.take_while(|segment| *segment != active && is_purged(segment)).collect()
    }

    /// Copies the small records and the retention watermark out of the segments to be freed, and syncs them.
    fn copy_out_of_freed(&mut self, is_freed: &dyn Fn(SegmentId) -> bool) -> Result<(), WriteFailure> {
        let small: Vec<(Bytes, Bytes)> = self
            .written
            .small
            .iter()
            .filter(|(_, record)| is_freed(record.segment))
            .map(|(key, record)| (key.clone(), record.value.clone()))
            .collect();
        let mut pending_frames = Vec::new();
        if !small.is_empty() {
            pending_frames.push(PendingFrame::Small(small.iter().map(|(key, value)| (key, value)).collect()));
        }
        let first_retained = self.writer.state.retention_watermark.0;
        if first_retained > 0 && self.written.watermark_segment.is_none_or(is_freed) {
            pending_frames.push(PendingFrame::Purge(first_retained));
        }
        self.write_frames(&pending_frames, &mut |_| {})?;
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
