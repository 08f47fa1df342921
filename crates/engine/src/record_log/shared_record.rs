//! A record whose bytes a store can use where the record log has written them.
//!
//! Invariant: the record was synced, and its log never changes or cuts these bytes of the file.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::format::UNIT;
use crate::log::segment::Segment;
use crate::write::batch::{Payload, PayloadSource};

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

    /// A value to put. `part` should be a slice of [`SharedRecord::bytes`] that begins at a multiple of 8 bytes.
    ///
    /// The store copies any other value. It also copies if it cannot link the segment, if it compresses, or if
    /// it aligns values to 64 bytes. Readers see no difference.
    pub fn part(&self, part: &Bytes) -> Payload<'static> {
        let Some(start) = self.start_of(part) else { return part.into() };
        let value = SharedValue { segment: Arc::clone(&self.segment), start, bytes: part.clone() };
        Payload(PayloadSource::Shared(Box::new(value)))
    }

    /// The offset of `part` in the segment, if an entry can refer to it there.
    fn start_of(&self, part: &[u8]) -> Option<u32> {
        let skipped = part.as_ptr().addr().checked_sub(self.bytes.as_ptr().addr())?;
        let is_inside = !part.is_empty() && skipped.checked_add(part.len())? <= self.bytes.len();
        let start =
            is_inside.then(|| self.start + skipped as u64).filter(|start| start.is_multiple_of(UNIT))?;
        u32::try_from(start + part.len() as u64).and(u32::try_from(start)).ok()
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
