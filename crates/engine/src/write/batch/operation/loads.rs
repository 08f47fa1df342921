//! Fast paths for batches of many puts.
//!
//! `put_all` and `put_all_hashed` fill a batch from a slice of rows. They reserve the memory once, and
//! prefetch the values.
//!
//! If a batch has only plain puts, the group leader may skip the evaluation of each operation. In a namespace
//! it needs the full key of each put. `prepare_full_keys` builds those beforehand, on the thread of the
//! caller.

use super::{COPIED_BORROWED_MAX, Content, Contents, Operation, Span, is_short_row};
use crate::env::{BURST, prefetch_lines};
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::write::batch::Expiry;

/// How many rows ahead a value is prefetched, and how many cache lines of it. The cache miss then overlaps
/// with the copying of the rows before it.
const ROWS_AHEAD: usize = 8;
const LINES_AHEAD: usize = 3;

impl Contents {
    /// Whether every operation is a plain put under a key, or switches the keyspace.
    #[inline]
    pub(crate) fn has_only_plain_puts(&self) -> bool {
        self.summary.plain_puts + self.summary.keyspace_switches == self.operations.len()
    }

    /// Whether every operation is a plain put under a hash, or switches the keyspace.
    #[inline]
    pub(crate) fn has_only_plain_hash_puts(&self) -> bool {
        self.summary.plain_hash_puts + self.summary.keyspace_switches == self.operations.len()
    }

    /// The full keys of the puts in namespaces, end to end. Empty unless [`Self::prepare_full_keys`] has made
    /// them.
    #[inline]
    pub(crate) fn full_keys(&self) -> &[u8] {
        &self.full_keys
    }

    /// Builds the full keys of a batch of plain puts, which spares the group leader an allocation for each
    /// key. The first operation is in `keyspace`. No operation may be added afterwards.
    #[inline]
    pub(crate) fn prepare_full_keys(&mut self, keyspace: Keyspace) {
        // The keys of the store's own keyspace have no prefix.
        let may_use_namespace = !keyspace.is_own() || self.summary.keyspace_switches > 0;
        if may_use_namespace && self.has_only_plain_puts() {
            self.make_full_keys(keyspace);
        }
    }

    fn make_full_keys(&mut self, mut keyspace: Keyspace) {
        let Self { buffer, full_keys, operations, summary, .. } = self;
        full_keys.clear();
        let named_puts = summary.named_puts.insert(0);
        for operation in operations {
            match operation {
                Operation::Enter(place) => keyspace = place.keyspace,
                Operation::Put { key, .. } if !keyspace.is_own() => {
                    full_keys.extend_from_slice(&keyspace.number().to_be_bytes());
                    full_keys.extend_from_slice(&buffer[key.start..key.start + key.length]);
                    *named_puts += 1;
                }
                _ => {}
            }
        }
    }

    pub(in crate::write::batch) fn put_all<K: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, rows: &[(K, V)]) {
        let mut bytes = 0_u64;
        let mut longest_key = 0;
        let mut longest_value = 0;
        for (key, value) in rows {
            bytes += key.as_ref().len() as u64 + value.as_ref().len() as u64;
            longest_key = longest_key.max(key.as_ref().len());
            longest_value = longest_value.max(value.as_ref().len());
        }
        // The rows may share their bytes, so their copies could take far more memory than the caller has.
        if rows.len() > 1 && bytes > BATCH_BYTES_MAX {
            for (key, value) in rows {
                self.put_omitted(key.as_ref().len(), value.as_ref().len());
            }
            return;
        }
        self.operations.reserve(rows.len());
        if !is_short_row(longest_key, longest_value) {
            return self.put_each(rows);
        }

        self.reserve_bytes(usize::try_from(bytes).expect("the rows are within the limit of a batch"));
        let start = self.buffer.len();
        for (number, burst) in rows.chunks(BURST).enumerate() {
            prefetch_values(rows, number * BURST);
            for (key, value) in burst {
                self.copy_row(key.as_ref(), value.as_ref());
            }
        }
        // In a loop of their own, without calls, the operations need no check of the capacity.
        let mut next = start;
        self.operations.extend(rows.iter().map(|(key, value)| {
            let (key, value) = Span::of_row(next, key.as_ref(), value.as_ref());
            next = value.start + value.length;
            Operation::Put { key, value: Content::Copied(value), expiry: Expiry::Never }
        }));
        assert_eq!(next, self.buffer.len(), "a key or a value has changed its length");
        self.summary.note_plain_puts(rows.len(), self.buffer.len() - start, longest_key, longest_value);
    }

    /// [`Self::put_all`] for rows of which some are too long for the buffer.
    fn put_each<K: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, rows: &[(K, V)]) {
        let lengths = rows.iter().map(|(key, value)| (key.as_ref().len(), value.as_ref().len()));
        let short = lengths.filter(|(key, value)| is_short_row(*key, *value));
        self.reserve_bytes(short.map(|(key, value)| key + value).sum());
        for (key, value) in rows {
            self.put(key.as_ref(), value.as_ref().into(), Expiry::Never);
        }
    }

    pub(in crate::write::batch) fn put_all_hashed(&mut self, rows: &[(u64, &[u8])]) {
        let lengths = rows.iter().map(|(_, value)| value.len());
        let buffer_bytes: usize = lengths.filter(|length| *length <= COPIED_BORROWED_MAX).sum();
        self.reserve(rows.len(), buffer_bytes);
        for (at, &(hash, value)) in rows.iter().enumerate() {
            prefetch_values(rows, at);
            self.put_hash(hash, value.into());
        }
    }
}

/// At every `BURST`-th row, prefetches the values of `BURST` rows, from `ROWS_AHEAD` rows after the row `at`
/// on. Prefetches overlap only if their instructions are close together.
#[cfg_attr(optimized, inline(always))]
fn prefetch_values<K, V: AsRef<[u8]>>(rows: &[(K, V)], at: usize) {
    if at.is_multiple_of(BURST)
        && let Some(burst) = rows.get(at + ROWS_AHEAD..).and_then(<[_]>::first_chunk::<BURST>)
    {
        for (_, value) in burst {
            prefetch_lines::<LINES_AHEAD, _>(value.as_ref());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{COPIED_BORROWED_MAX, Contents, Expiry, ROWS_AHEAD};

    #[test]
    fn put_all_equals_one_put_per_row() {
        // The counts lie around the prefetch distance. Row 5 has a value that is too long for the buffer, and
        // the keys repeat from row 9 on.
        for count in [0, 1, ROWS_AHEAD, ROWS_AHEAD + 1, 3 * ROWS_AHEAD] {
            let value = |at: usize| vec![7; if at == 5 { COPIED_BORROWED_MAX + 1 } else { 40 * at }];
            let rows: Vec<(String, Vec<u8>)> =
                (0..count).map(|at| (format!("k{}", at % 9), value(at))).collect();
            let mut together = Contents::default();
            let mut one_by_one = Contents::default();
            together.put_all(&rows);
            for (key, value) in &rows {
                one_by_one.put(key.as_bytes(), value.as_slice().into(), Expiry::Never);
            }
            assert_eq!(together.operations.len(), count);
            assert_eq!(format!("{together:?}"), format!("{one_by_one:?}"));
        }
    }
}
