//! Keeps a batch that will be refused from copying its keys and values.
//!
//! The methods of a batch cannot fail, so only its commit reports a key or a value beyond a limit. The batch
//! counts them at their full length, but clips such a key and leaves such a value out.
//!
//! Invariant: bytes are left out only if `check_limits` refuses the summary, which it does before anybody
//! reads them.

use super::{COPIED_BORROWED_MAX, Contents, Span};
use crate::format::limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::write::batch::Expiry;

impl Span {
    /// Stands for bytes that were left out, because the batch will be refused.
    pub(super) const OMITTED: Self = Self { start: 0, length: 0 };
}

/// Whether a key and a value of these lengths are both copied whole into the buffer.
#[cfg_attr(optimized, inline(always))]
pub(super) fn is_short_row(key_bytes: usize, value_bytes: usize) -> bool {
    key_bytes <= KEY_BYTES_MAX && value_bytes <= COPIED_BORROWED_MAX
}

impl Contents {
    /// Whether the commit will refuse the batch if it gets one more value of this length.
    pub(super) fn is_refused_with(&self, value_bytes: u64) -> bool {
        // A batch of one operation is exempt from the limit on the sum.
        let exceeds_sum = self.entries() > 0 && self.summary.bytes + value_bytes > BATCH_BYTES_MAX;
        exceeds_sum || value_bytes > self.value_bytes_max.unwrap_or(VALUE_BYTES_MAX)
    }

    /// Adds a put without its bytes to a batch that the commit will refuse.
    pub(super) fn put_omitted(&mut self, key_bytes: usize, value_bytes: usize) {
        self.count_key(key_bytes);
        self.count_value(value_bytes);
        self.put_buffered(Span::OMITTED, Span::OMITTED, Expiry::Never);
    }
}
