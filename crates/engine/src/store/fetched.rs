//! The rows that one end of a range has fetched from the index and not returned yet.
//!
//! Invariant: a row holds no memory map, so an idle range does not keep the files that compaction removes.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::core::Core;
use crate::address::Address;
use crate::index::{Entry, Version};
use crate::numbers::SegmentId;
use crate::options::VerifyReads;
use crate::value::Value;

/// Neighbouring keys share an allocation of this size. A caller that keeps one key keeps no more than this.
const SHARED_BYTES: usize = 512;
/// Values up to this length are verified with their keys, while both are in the processor's cache.
const SHORT_BYTES: u64 = 512;

/// A row of a range.
#[derive(Debug)]
pub(super) struct Row {
    /// With the number of its namespace.
    pub(super) key: Bytes,
    pub(super) version: Version,
    /// The segment, start and length of the value, if it was verified.
    verified: Option<(SegmentId, u64, u64)>,
}

impl Row {
    /// A row whose value has not been read.
    pub(super) fn of(address: Address, entry: &Entry<'_>) -> Self {
        Self { key: Bytes::copy_from_slice(entry.key), version: Version::of(address, entry), verified: None }
    }

    /// The value, if it was verified and compaction has not removed its segment since.
    #[inline(always)]
    pub(super) fn verified_value(&self, core: &Core) -> Option<Value> {
        let (id, start, length) = self.verified?;
        let table = core.segments.now();
        let segment = table.in_slot(self.version.address.slot()).filter(|segment| segment.id == id)?;
        Some(Value::new(segment.kept_map()?.clone(), start, length))
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    /// In the order in which they were fetched.
    pub(super) rows: VecDeque<Row>,
    /// Room for the next keys.
    keys: BytesMut,
}

impl Fetched {
    /// Appends a row. With a `policy`, verifies a short value.
    #[inline(always)]
    pub(super) fn push(&mut self, address: Address, entry: &Entry<'_>, policy: Option<VerifyReads>) {
        if self.keys.capacity() < entry.key.len() {
            self.keys = BytesMut::with_capacity(SHARED_BYTES.max(entry.key.len()));
        }
        self.keys.extend_from_slice(entry.key);
        let short = entry.value.filter(|value| value.length <= SHORT_BYTES).zip(policy);
        let verified = short
            .filter(|(value, policy)| value.verified(*policy).is_some())
            // A busy processor drops some of the earlier prefetches.
            .inspect(|(value, _)| value.map.prefetch::<2>(value.start + 32))
            .map(|(value, _)| (value.segment.id, value.start, value.length));
        self.rows.push_back(Row {
            key: self.keys.split().freeze(),
            version: Version::of(address, entry),
            verified,
        });
    }
}
