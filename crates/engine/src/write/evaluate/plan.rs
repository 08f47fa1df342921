//! [`Plan`]: the entries that an evaluated batch writes, and its outcome.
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
    pub(crate) applied: bool,
    /// The store time of the commit.
    pub(crate) time: Timestamp,
    /// `None` if the commit changes no user key.
    pub(crate) sequence: Option<Sequence>,
    pub(crate) items: Vec<Item<'g>>,
    /// Whether it is known that no two items have the same key.
    pub(crate) has_distinct_keys: bool,
    /// Bytes of the keys and values in the frame. A replica adds the short stream files that it puts or moves.
    pub(crate) bytes: u64,
    /// The part of `bytes` that is copied from streams. The limit of a batch leaves this part out.
    pub(crate) stream_bytes: u64,
    /// The most bytes that the items can take in the frame.
    pub(crate) bytes_max: u64,
    /// Whether a value is compressed.
    pub(crate) is_compressed: bool,
    /// Whether a value may be part of a shared record.
    pub(crate) has_shared: bool,
    pub(crate) deleted: u64,
    pub(crate) counter: Option<i64>,
    /// The namespaces that the batch drops, with the keys of the system entries that registered them.
    pub(crate) dropped: Vec<(Keyspace, Vec<u8>)>,
    pub(crate) renewed: u64,
    pub(crate) previous: Vec<Option<Bytes>>,
    /// The ranges that are deleted with one entry each.
    pub(crate) ranges: Vec<RangeDelete>,
    /// The number of keys that `ranges` delete.
    pub(crate) range_keys: u64,
    /// The total length of the keys that `ranges` delete.
    pub(crate) range_bytes: u64,
    /// The [bytes](crate::state::undo::log_bytes) of the batch's range deletes and dropped namespaces.
    pub(crate) undo_bytes: u64,
    /// The error of a batch of which only the receipt is written, or the first result of a repeated one.
    pub(crate) answer: Option<Box<JobResult>>,
}

impl<'g> Plan<'g> {
    /// Adds an item, and counts its bytes.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take(&mut self, item: Item<'g>, alignment: u64) {
        self.take_with(|| item, alignment);
    }

    /// Adds the item that `make` builds in place, and counts its bytes.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take_with(&mut self, make: impl FnOnce() -> Item<'g>, alignment: u64) {
        let entry = push_in_place(&mut self.items, make).entry();
        self.bytes += entry.content_bytes();
        self.bytes_max += entry.bytes_max(alignment);
    }

    /// Lowers `bytes_max` of a large commit, whose unused space would otherwise not fit into a segment.
    pub(super) fn tighten_bytes_max(&mut self) {
        if self.items.len() > BATCH_OPERATIONS_MAX && !self.has_shared {
            let inline = self.items.iter().filter(|item| !matches!(item.value, ItemValue::External { .. }));
            self.bytes_max -= inline.count() as u64 * FrameEntry::SPARE_BYTES_IF_INLINE;
        }
    }

    /// Compresses the values. The limits count their original lengths, so all replicas refuse the same
    /// commits.
    pub(super) fn compress(&mut self, compression: Compression) {
        if compression == Compression::None {
            return;
        }
        for item in &mut self.items {
            if let FrameValue::Inline(value) = item.entry().value
                && let Some(stored) = compression.apply(value)
            {
                item.value = ItemValue::Compressed(PayloadBytes::Owned(stored.into()));
                self.is_compressed = true;
            }
        }
    }

    /// Whether the batch is written to the log, with a sequence or as system entries alone.
    pub(crate) fn is_written(&self) -> bool {
        self.sequence.is_some() || !self.items.is_empty()
    }
}

/// Refuses a commit that has grown beyond the limits of a frame during evaluation. A rename writes two
/// entries, one of them with a stored value of any length, and a delete by hash writes one entry per matching
/// key.
pub(super) fn check_entries(plan: &Plan<'_>, batch: &Batch, entries_max: usize) -> Result<()> {
    let limit_error = |what: &str, actual: u64, limit: u64| {
        let text = format!("{what} is {actual} or more, and the limit is {limit}; nothing was written");
        Err(Error::new(ErrorKind::InvalidInput, text))
    };
    let range_keys = if batch.limits_ranges { plan.range_keys } else { 0 };
    let range_bytes = if batch.limits_ranges { plan.range_bytes } else { 0 };
    let entries = plan.items.len() as u64 + range_keys;
    let limit = entries_max as u64;
    if entries > limit {
        return limit_error("the number of entries that the batch writes", entries, limit);
    }
    // A single value of the greatest length is allowed, whatever the length of its key.
    let bytes = plan.bytes.saturating_sub(plan.stream_bytes) + range_bytes;
    if batch.contents.entries() > 1 && bytes > BATCH_BYTES_MAX {
        return limit_error("the length in bytes of what the batch writes", bytes, BATCH_BYTES_MAX);
    }
    Ok(())
}
