//! Lets a store refer to values where the record log has written them, and decides when that pays.
//!
//! A store keeps a whole segment for the values in it, and all other bytes of the segment are garbage there.
//! With more than an eighth of garbage an idle store compacts, and then writes the values after all. So the
//! log shares a segment only while values make up seven eighths of its recent bytes, and only from near its
//! beginning.
//!
//! Invariant: a shared record is synced, and its bytes never change. The log sets the feature flag for linked
//! segments first, so no recovery truncates them.

use std::fmt;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::read::HEAD_BYTES;
use super::state::RecordLogState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Result;
use crate::format::{UNIT, align_up};
use crate::log::feature_flags::{Feature, FeatureFlags};
use crate::log::segment::Segment;
use crate::log::writer::{LogWriter, WriteFailure, WritePurpose};
use crate::numbers::{LogOffset, SegmentId};

/// The part of a shared segment that may be garbage is one in this many bytes.
const GARBAGE_DIVISOR: u64 = 8;
/// Sharing begins after values of this fraction of a segment, so that a single long value starts nothing.
const THRESHOLD_DIVISOR: u64 = 64;

/// The decisions of a record log about sharing.
#[derive(Debug)]
pub(super) struct Sharing {
    feature_flags: FeatureFlags,
    segment_bytes: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Recent bytes of values, less seven times the other bytes.
    credit: u64,
    last_offer: Option<Offer>,
    /// The segment whose records are shared.
    shared: Option<SegmentId>,
    /// A segment that is worth sharing, but the feature flag is missing or too much of it is written.
    wanted: Option<SegmentId>,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    /// The position of the record.
    at: LogOffset,
    value_bytes: u64,
}

impl Sharing {
    pub(super) fn new(feature_flags: FeatureFlags, segment_bytes: u64) -> Self {
        Self { feature_flags, segment_bytes, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether so much of a segment lies before `offset` that the rest is not worth sharing.
    fn is_late(&self, offset: u64) -> bool {
        offset > self.segment_bytes / GARBAGE_DIVISOR
    }

    /// Notes an offer of the record at `offset`, and returns whether it is shared.
    fn admits(&self, segment: &Segment, offset: u64, value_bytes: u64) -> bool {
        let mut state = self.state();
        let at = segment.log_offset(offset);
        let threshold = self.segment_bytes / THRESHOLD_DIVISOR;
        let other_bytes = state
            .last_offer
            .map_or(0, |last| at.0.saturating_sub(last.at.0).saturating_sub(last.value_bytes));
        let left = state.credit.saturating_sub(other_bytes.saturating_mul(GARBAGE_DIVISOR - 1));
        // A single record is no evidence, however long: the bytes around it decide.
        state.credit = left.saturating_add(value_bytes.min(2 * threshold)).min(4 * threshold);
        state.last_offer = Some(Offer { at, value_bytes });
        if state.shared != Some(segment.id) && left >= threshold {
            if self.is_late(offset) || !self.feature_flags.is_enabled(Feature::LinkedSegments) {
                state.wanted = Some(segment.id);
            } else {
                state.shared = Some(segment.id);
            }
        }
        state.shared == Some(segment.id)
    }

    /// Makes the next records shareable, if an offer has asked for that. A refusal, as on a full disk,
    /// changes nothing, and the next offer asks again.
    pub(super) fn prepare(&self, writer: &mut LogWriter) -> Result<(), WriteFailure> {
        let Some(wanted) = self.state().wanted.take() else { return Ok(()) };
        let context = &writer.context;
        let mut prepared = self.feature_flags.enable(
            Feature::LinkedSegments,
            &*context.environment.disk,
            &context.dir,
            &context.catalog,
        );
        let must_roll = writer.active.segment.id == wanted && self.is_late(writer.active.tail);
        if prepared.is_ok() && must_roll {
            prepared = writer.roll(0, WritePurpose::Ordinary);
        }
        match prepared {
            Err(WriteFailure::Refused(_)) => Ok(()),
            result => result,
        }
    }
}

impl RecordLogState {
    pub(super) fn share(&self, number: u64, value_bytes: u64) -> Result<Option<SharedRecord>> {
        let found = self.queue.with(|index| {
            Some((index.durable_position(number)?, index.recent(number).cloned(), self.segments.held()))
        });
        let Some((address, recent, table)) = found else { return Ok(None) };
        let Some(segment) = table.in_slot(address.segment_slot()) else { return Ok(None) };
        if !self.sharing.admits(segment, address.offset(), value_bytes) {
            return Ok(None);
        }
        let bytes = match recent {
            Some(recent) => Some(recent),
            None => self.record_at(&table, address, number, u64::MAX)?,
        };
        let start = align_up(address.offset() + HEAD_BYTES, self.alignment);
        Ok(bytes.map(|bytes| SharedRecord { segment: segment.clone(), start, bytes }))
    }
}

/// A durable record from [`RecordLog::share`](crate::RecordLog::share).
///
/// A store that is given a [part](SharedRecord::part) of it makes a hard link to the record's segment, and
/// writes only the position of the value. The value outlives the record and its log. Compaction later copies
/// it, and removes the link.
///
/// ```
/// # let dir = tempfile::tempdir()?;
/// # let store = pentad_engine::Store::open(dir.path().join("store"))?;
/// # let log = pentad_engine::RecordLog::open(dir.path().join("log"))?;
/// # log.append(0, vec![vec![7; 65_536].into()], drop)?;
/// match log.share(0, 65_536)? {
///     Some(record) => store.put("key", record.part(record.bytes()))?,
///     None => store.put("key", log.read(0..1, 0)?.remove(0).1)?,
/// };
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct SharedRecord {
    pub(crate) segment: Arc<Segment>,
    /// The offset of the bytes in the segment.
    pub(crate) start: u64,
    pub(crate) bytes: Bytes,
}

/// A part of a shared record. It is not empty, and its end fits into 32 bits.
#[derive(Clone, Debug)]
pub(crate) struct SharedValue {
    /// The segment of the record log.
    pub(crate) segment: Arc<Segment>,
    pub(crate) start: u32,
    pub(crate) bytes: Bytes,
}

impl SharedRecord {
    /// The record.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The offset of `part` in the segment, if an entry can refer to it there.
    pub(crate) fn start_of(&self, part: &[u8]) -> Option<u32> {
        let skipped = part.as_ptr().addr().checked_sub(self.bytes.as_ptr().addr())?;
        let is_inside = !part.is_empty() && skipped.checked_add(part.len())? <= self.bytes.len();
        if !is_inside {
            return None;
        }
        let start = self.start + skipped as u64;
        let end = start + part.len() as u64;
        if !start.is_multiple_of(UNIT) || u32::try_from(end).is_err() {
            return None;
        }
        u32::try_from(start).ok()
    }
}

impl fmt::Debug for SharedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedRecord")
            .field("file", &self.segment.path)
            .field("start", &self.start)
            .field("length", &self.bytes.len())
            .finish()
    }
}
