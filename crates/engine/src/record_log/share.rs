//! Lets a store refer to values where the record log has written them, and decides when that pays.
//!
//! A replica would write each value twice: in its record log, and then in its store. Instead it can *offer*
//! each record to [`RecordLog::share`](crate::replica::RecordLog::share). If the log shares the record, the store
//! makes a hard link to the segment of the log, and writes only the position of the value.
//!
//! The store then keeps the whole segment, and all bytes but the values are garbage there. With more than an
//! eighth of garbage an idle store compacts, and then writes the values after all. So the log decides like
//! this:
//!
//! 1. It keeps a *credit*. Each byte of a value adds one, and each other byte takes seven. So the credit
//!    grows only while values make up more than seven eighths of the log.
//! 2. Once the credit reaches a threshold, the log shares the rest of the segment, but only from within the
//!    first eighth of that segment.
//! 3. If the offer comes too late, or the log has not set its feature flag yet, the segment is only marked as
//!    *wanted*. Before its next write, the writer then sets the flag and, if necessary, begins a new segment.
//!
//! For example, segments of 64 MiB have a threshold of 1 MiB. A record with 64 KiB of values and 1 KiB of
//! other bytes adds 57 KiB of credit, so about twenty such records reach the threshold. A segment that is
//! shared stays shared to its end, even if the credit falls again.
//!
//! Invariant: a shared record is synced, and its bytes never change. The log sets the feature flag for linked
//! segments first, so no recovery truncates them.

use std::fmt;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::read::HEADER_BYTES;
use super::state::RecordLogState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Result;
use crate::format::{UNIT, align_up};
use crate::log::feature_flags::{Feature, FeatureFlags};
use crate::log::segment::Segment;
use crate::log::writer::{LogWriter, WriteFailure, WritePurpose};
use crate::numbers::{LogOffset, SegmentId};

/// At most one eighth of a shared segment may be garbage.
const GARBAGE_DIVISOR: u64 = 8;
/// The threshold of the credit is the length of a segment divided by this.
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

/// A record that the caller has offered to share.
#[derive(Clone, Copy, Debug)]
struct Offer {
    /// The position of the record in the whole log.
    at: LogOffset,
    /// The bytes of the record that the store would refer to.
    value_bytes: u64,
}

impl State {
    /// Adds an offer to the credit. Returns the credit without the values of this offer, because a single
    /// record is no evidence, however long it is.
    fn add_offer(&mut self, offer: Offer, threshold: u64) -> u64 {
        // The bytes since the previous offer that are not its values would be garbage in the store.
        let garbage_bytes = match self.last_offer {
            Some(previous) => offer.at.0.saturating_sub(previous.at.0).saturating_sub(previous.value_bytes),
            None => 0,
        };
        let earlier_credit = self.credit.saturating_sub(garbage_bytes.saturating_mul(GARBAGE_DIVISOR - 1));
        // The limits on one record and on the sum make the credit follow the recent records.
        let gain = offer.value_bytes.min(2 * threshold);
        self.credit = earlier_credit.saturating_add(gain).min(4 * threshold);
        self.last_offer = Some(offer);
        earlier_credit
    }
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
        let offer = Offer { at: segment.log_offset(offset), value_bytes };
        let threshold = self.segment_bytes / THRESHOLD_DIVISOR;
        let earlier_credit = state.add_offer(offer, threshold);
        if state.shared != Some(segment.id) && earlier_credit >= threshold {
            if self.is_late(offset) || !self.feature_flags.is_enabled(Feature::LinkedSegments) {
                state.wanted = Some(segment.id);
            } else {
                state.shared = Some(segment.id);
            }
        }
        state.shared == Some(segment.id)
    }

    /// Makes the next records shareable, if an offer has asked for that: sets the feature flag, and begins a
    /// new segment if too much of the wanted one is written. A refusal, as on a full disk, changes nothing,
    /// and the next offer asks again.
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
    /// Offers the record `number`, of which `value_bytes` are values. `None` if the record is not durable, or
    /// sharing does not pay.
    pub(super) fn share(&self, number: u64, value_bytes: u64) -> Result<Option<SharedRecord>> {
        let found = self.queue.with(|index| {
            let address = index.durable_position(number)?;
            let recent = index.recent(number).cloned();
            // The table is taken under the lock, so it has the segment of the record.
            Some((address, recent, self.segments.held()))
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
        // The bytes of the record follow the header of its entry.
        let start = align_up(address.offset() + HEADER_BYTES, self.alignment);
        Ok(bytes.map(|bytes| SharedRecord { segment: segment.clone(), start, bytes }))
    }
}

/// A durable record from [`RecordLog::share`](crate::replica::RecordLog::share).
///
/// A store that is given a [part](SharedRecord::part) of it makes a hard link to the record's segment, and
/// writes only the position of the value. The value outlives the record and its log. Compaction later copies
/// it, and removes the link.
///
/// ```
/// # let dir = tempfile::tempdir()?;
/// # let store = pentad_engine::Store::open(dir.path().join("store"))?;
/// # let log = pentad_engine::replica::RecordLog::open(dir.path().join("log"))?;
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
    /// The offset of the part in the segment.
    pub(crate) start: u32,
    pub(crate) bytes: Bytes,
}

impl SharedRecord {
    /// The record.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The offset of `part` in the segment, if an entry can refer to it there. `part` must be a slice of
    /// `self.bytes` itself; a copy gives `None`.
    pub(crate) fn start_of(&self, part: &[u8]) -> Option<u32> {
        let offset_in_record = part.as_ptr().addr().checked_sub(self.bytes.as_ptr().addr())?;
        let is_inside = !part.is_empty() && offset_in_record.checked_add(part.len())? <= self.bytes.len();
        if !is_inside {
            return None;
        }
        let start = self.start + offset_in_record as u64;
        let end = start + part.len() as u64;
        // An entry can refer only to an aligned value within the first 4 GiB of a segment.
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
