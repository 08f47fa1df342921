//! [`Plan`]: the entries that an evaluated batch writes, and the outcome that its caller gets.
//!
//! The evaluation starts with an empty plan and adds one item for each entry, except for blind puts. It then compresses
//! the values, and adds the system entries last. The group leader reserves `bytes_max` in the log, and writes the
//! entries as one frame.
//!
//! Invariant: a plan that passes [`check_entries`] is within the public limits of a commit.

use bytes::Bytes;

use super::ranges::RangeDelete;
use crate::compression::Compression;
use crate::env::push_in_place;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::format::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX};
use crate::log::frame_entry::{FrameEntry, FrameValue, PayloadBytes};
use crate::numbers::{Sequence, Timestamp};
use crate::write::batch::Batch;
use crate::write::item::{Item, ItemValue};
use crate::write::job::JobResult;

/// The result of evaluating a batch.
#[derive(Debug, Default)]
pub(crate) struct Plan<'g> {
    /// Whether the conditions of the batch hold.
    pub(crate) applied: bool,
    /// The store time of the commit.
    pub(crate) time: Timestamp,
    /// The sequence of the commit. `None` if it changes no user key, unless the batch asks for one anyway.
    pub(crate) sequence: Option<Sequence>,
    /// The batch, if its operations are all [blind puts](super::puts). They are the first entries.
    pub(super) blind: Option<&'g Batch>,
    /// The number of these puts.
    pub(super) blind_puts: usize,
    /// The other entries to write, in order.
    pub(crate) items: Vec<Item<'g>>,
    /// Whether it is known that no two entries have the same key.
    pub(crate) has_distinct_keys: bool,
    /// Bytes of the keys and values in the frame. A replica adds the short stream files that it puts or
    /// moves, because another replica may have these values in its frame.
    pub(crate) bytes: u64,
    /// The part of `bytes` that is copied from streams. The limit of a batch leaves this part out.
    pub(crate) stream_bytes: u64,
    /// The most bytes that the entries can take in the frame.
    pub(crate) bytes_max: u64,
    /// Whether a value is compressed.
    pub(crate) is_compressed: bool,
    /// Whether a record log may have written a value already, so that its entry can link to it.
    pub(crate) has_shared: bool,
    /// How many live entries the batch deletes. A dropped namespace counts as one.
    pub(crate) deleted: u64,
    /// The result of the last increment.
    pub(crate) counter: Option<i64>,
    /// The namespaces that the batch drops, with the keys of the system entries that registered them.
    pub(crate) dropped: Vec<(Keyspace, Vec<u8>)>,
    /// How many live entries get another expiry.
    pub(crate) renewed: u64,
    /// The values that the puts and deletes replace, if the batch asks for them.
    pub(crate) previous: Vec<Option<Bytes>>,
    /// The ranges that are deleted with one range tombstone each, instead of key by key.
    pub(crate) ranges: Vec<RangeDelete>,
    /// The number of keys that `ranges` delete.
    pub(crate) range_keys: u64,
    /// The total length of the keys that `ranges` delete.
    pub(crate) range_bytes: u64,
    /// An [estimate](crate::state::undo::log_bytes) of the log that the batch's range deletes and dropped
    /// namespaces take, together with their undo.
    pub(crate) undo_bytes: u64,
    /// A result that the caller gets instead of the outcome above. Only a batch with a receipt can have one.
    /// It is the error of a failed batch, or the recorded result of a request that was committed before.
    pub(crate) answer: Option<Box<JobResult>>,
}

impl<'g> Plan<'g> {
    /// Adds an item, and counts its bytes.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take(&mut self, item: Item<'g>, alignment: u64) {
        let entry = push_in_place(&mut self.items, || item).entry();
        self.bytes += entry.content_bytes();
        self.bytes_max += entry.bytes_max(alignment);
    }

    /// Lowers `bytes_max` of a commit with very many items, which might otherwise not fit into a segment.
    ///
    /// The estimate of each item has spare bytes for a reference to another segment. An item whose value is
    /// in the frame does not need them.
    pub(super) fn tighten_bytes_max(&mut self) {
        if self.entries() > BATCH_OPERATIONS_MAX && !self.has_shared {
            let inline_items =
                self.items.iter().filter(|item| !matches!(item.value, ItemValue::External { .. }));
            let inline_count = (self.blind_puts + inline_items.count()) as u64;
            self.bytes_max -= inline_count * FrameEntry::SPARE_BYTES_IF_INLINE;
        }
    }

    /// Compresses the values. `bytes` keeps their original lengths, so all replicas refuse the same commits.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn compress(&mut self, compression: Compression) {
        if compression == Compression::None {
            return;
        }
        for item in &mut self.items {
            if let FrameValue::Inline(value) = item.entry().value
                && let Some(compressed) = compression.apply(value)
            {
                item.value = ItemValue::Compressed(PayloadBytes::Owned(compressed.into()));
                self.is_compressed = true;
            }
        }
    }

    /// Whether the batch is written to the log, with a sequence or as system entries alone.
    pub(crate) fn is_written(&self) -> bool {
        self.sequence.is_some() || !self.items.is_empty()
    }

    #[inline]
    pub(crate) fn entries(&self) -> usize {
        self.blind_puts + self.items.len()
    }
}

/// Refuses a commit that has grown beyond the limits of a frame during evaluation.
///
/// The check before the queue cannot foresee this growth. A rename writes two entries, one of them with a
/// stored value of any length, and a delete by hash writes one entry per matching key.
pub(super) fn check_entries(plan: &Plan<'_>, batch: &Batch, entries_max: usize) -> Result<()> {
    let limit_error = |what: &str, actual: u64, limit: u64| {
        let text = format!("{what} is {actual} or more, and the limit is {limit}; nothing was written");
        Err(Error::new(ErrorKind::InvalidInput, text))
    };
    // A batch may ask that the keys under its range tombstones count as if each had an entry of its own.
    let range_keys = if batch.limits_ranges { plan.range_keys } else { 0 };
    let range_bytes = if batch.limits_ranges { plan.range_bytes } else { 0 };
    let entries = plan.entries() as u64 + range_keys;
    let limit = entries_max as u64;
    if entries > limit {
        return limit_error("the number of entries that the batch writes", entries, limit);
    }
    let bytes = plan.bytes.saturating_sub(plan.stream_bytes) + range_bytes;
    // A batch of one operation is exempt, so that a value of the greatest length fits with any key.
    if batch.contents.entries() > 1 && bytes > BATCH_BYTES_MAX {
        return limit_error("the length in bytes of what the batch writes", bytes, BATCH_BYTES_MAX);
    }
    Ok(())
}
