//! Decides which records a store may refer to.
//!
//! A store keeps a whole segment for the values in it, and all other bytes of the segment are garbage there.
//! With more than an eighth of garbage an idle store compacts, and then writes the values after all. So the
//! log shares a segment only while values make up seven eighths of its recent bytes, and only from near its
//! beginning.
//!
//! Invariant: the log has set the feature flag for linked segments before it shares a record, so no recovery
//! cuts it off.

use std::sync::PoisonError;

use super::read::HEAD_BYTES;
use super::shared_record::SharedRecord;
use super::state::RecordLogState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Result;
use crate::format::align_up;
use crate::log::announce::{Announced, News};
use crate::log::segment::Segment;
use crate::log::writer::Failure;
use crate::log::writer::{LogWriter, Purpose};
use crate::numbers::{LogOffset, SegmentId};

/// The part of a shared segment that may be garbage is one in this many bytes.
const GARBAGE_DIVISOR: u64 = 8;
/// Sharing begins after values of this fraction of a segment, so that a single long value starts nothing.
const THRESHOLD_DIVISOR: u64 = 64;

/// The decisions of a record log about sharing.
#[derive(Debug)]
pub(super) struct Sharing {
    announced: Announced,
    segment_bytes: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Recent bytes of values, less seven times the other bytes.
    credit: u64,
    /// The last offer: the position of its record, and the bytes of its values.
    last: Option<(LogOffset, u64)>,
    /// The segment whose records are shared.
    shared: Option<SegmentId>,
    /// A segment that is worth sharing, but the feature flag is missing or too much of it is written.
    wanted: Option<SegmentId>,
}

impl Sharing {
    pub(super) fn new(announced: Announced, segment_bytes: u64) -> Self {
        Self { announced, segment_bytes, state: Mutex::default() }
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
        let (mut state, at) = (self.state(), segment.log_offset(offset));
        let threshold = self.segment_bytes / THRESHOLD_DIVISOR;
        let other_bytes =
            state.last.map_or(0, |(last, bytes)| at.0.saturating_sub(last.0).saturating_sub(bytes));
        let left = state.credit.saturating_sub(other_bytes.saturating_mul(GARBAGE_DIVISOR - 1));
        // A single record is no evidence, however long: the bytes around it decide.
        state.credit = left.saturating_add(value_bytes.min(2 * threshold)).min(4 * threshold);
        state.last = Some((at, value_bytes));
        if state.shared != Some(segment.id) && left >= threshold {
            if self.is_late(offset) || !self.announced.has(News::LinkedSegments) {
                state.wanted = Some(segment.id);
            } else {
                state.shared = Some(segment.id);
            }
        }
        state.shared == Some(segment.id)
    }

    /// Makes the next records shareable, if an offer has asked for that. A refusal, as on a full disk,
    /// changes nothing, and the next offer asks again.
    pub(super) fn prepare(&self, writer: &mut LogWriter) -> Result<(), Failure> {
        let Some(wanted) = self.state().wanted.take() else { return Ok(()) };
        let shared = &writer.shared;
        let announced =
            self.announced.say(News::LinkedSegments, &*shared.environment.disk, &shared.dir, &shared.catalog);
        let must_roll = writer.active.segment.id == wanted && self.is_late(writer.active.tail);
        match announced.and_then(|()| if must_roll { writer.roll(0, Purpose::Ordinary) } else { Ok(()) }) {
            Err(Failure::Refused(_)) => Ok(()),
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
        let segment = table.in_slot(address.slot());
        let Some(segment) =
            segment.filter(|segment| self.sharing.admits(segment, address.offset(), value_bytes))
        else {
            return Ok(None);
        };
        let bytes = match recent {
            Some(recent) => Some(recent),
            None => self.record_at(&table, address, number, u64::MAX)?,
        };
        let start = align_up(address.offset() + HEAD_BYTES, self.alignment);
        Ok(bytes.map(|bytes| SharedRecord { segment: segment.clone(), start, bytes }))
    }
}
