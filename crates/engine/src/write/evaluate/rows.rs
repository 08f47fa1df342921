//! [`Rows`]: what the encoder needs of a commit. A [`Plan`] has them, and so has an unconditional batch.
//!
//! Invariant: the blind puts of the batch come first, and the items after them.

use super::{Plan, deadline_at};
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::space::Space;
use crate::index::IndexKey;
use crate::numbers::{Sequence, Timestamp};
use crate::write::batch::{Batch, Content, Expiry, Operation};
use crate::write::item::Item;

/// The entries of one commit. The fields are those of a [`Plan`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rows<'g> {
    pub(crate) time: Timestamp,
    pub(crate) sequence: Option<Sequence>,
    blind: Option<&'g Batch>,
    pub(crate) blind_puts: usize,
    pub(crate) items: &'g [Item<'g>],
    pub(crate) has_distinct_keys: bool,
    pub(crate) has_shared: bool,
}

impl Plan<'_> {
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn rows(&self) -> Rows<'_> {
        let Self { time, sequence, blind, blind_puts, ref items, has_distinct_keys, has_shared, .. } = *self;
        Rows { time, sequence, blind, blind_puts, items, has_distinct_keys, has_shared }
    }
}

impl<'g> Rows<'g> {
    /// The rows of a batch that [is unconditional](super::is_unconditional).
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn of_unconditional(batch: &'g Batch, time: Timestamp, sequence: Sequence) -> Self {
        Self {
            time,
            sequence: Some(sequence),
            blind: Some(batch),
            blind_puts: batch.len(),
            items: &[],
            has_distinct_keys: batch.has_distinct_keys,
            has_shared: false,
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.blind_puts + self.items.len()
    }

    /// Calls `visit` with the key, the value and the deadline of each blind put, in order.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn each_blind_put(&self, mut visit: impl FnMut(IndexKey<'g>, &'g [u8], Option<Timestamp>)) {
        let Some(&Batch { ref contents, mut keyspace, .. }) = self.blind else { return };
        // The batch has prepared its full keys end to end, in the order of its puts.
        let mut full_keys = contents.full_keys();
        for operation in &contents.operations {
            // With a call of its own, the form of the most common put is a constant for `visit`.
            if let Operation::Put { key, value: Content::Copied(value), expiry: Expiry::Never } = operation
                && keyspace.is_own()
            {
                let key = contents.bytes(*key);
                let value = contents.bytes(*value);
                visit(IndexKey { space: Space::Keys, key, hash: key_hash(key) }, value, None);
                continue;
            }
            let (name, value, deadline) = match operation {
                Operation::Put { key, value, expiry } => {
                    let key = contents.bytes(*key);
                    let hash = key_hash(key);
                    let name = if keyspace.is_own() {
                        IndexKey { space: Space::Keys, key, hash }
                    } else {
                        let hash = keyspace.mixed(hash);
                        let full_key = full_keys.split_off(..Keyspace::BYTES + key.len());
                        IndexKey { space: Space::Named, key: full_key.expect("it is prepared"), hash }
                    };
                    (name, value, deadline_at(self.time, *expiry, None))
                }
                Operation::PutHash { hash, value } => {
                    (IndexKey { space: Space::Hashes, key: &hash.0, hash: hash.get() }, value, None)
                }
                Operation::Enter(place) => {
                    keyspace = place.keyspace;
                    continue;
                }
                _ => unreachable!("the summary counts the plain puts"),
            };
            let value = match value {
                Content::Copied(span) => contents.bytes(*span),
                Content::Bytes(bytes) => bytes,
                Content::Stored(_) => unreachable!("the summary counts the plain puts"),
            };
            visit(name, value, deadline);
        }
    }
}
