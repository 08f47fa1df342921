//! Moves the buffered writes of a transaction into its batch, when the transaction commits.
//!
//! A transaction collects its writes in a `Log` of `pentad_core::draft`: one buffer with the keys and short
//! values, and a list of entries that point into that buffer. `V` is the type of the values that the log
//! holds outside its buffer, and `E` is its type of expiry.

use pentad_core::draft::{Change, Entry, HeldValue, Log, Value, Write};

use super::{Contents, Expiry, Payload, Span};
use crate::env::{prefetch, prefetch_lines};
use crate::index::sort_positions;

/// How many writes are prefetched together while they are copied in key order.
const PREFETCH_WRITES: usize = 16;
/// How many cache lines of each write are prefetched, from its key on.
const PREFETCH_LINES: usize = 4;

impl Contents {
    /// Appends the writes in their order. The buffer of the log is appended to that of the batch as a whole;
    /// an empty batch takes it over without a copy.
    pub(crate) fn append_log<V: HeldValue, E: Copy>(
        &mut self,
        log: Log<V, E>,
        payload_of: impl Fn(V) -> Payload<'static>,
        expiry_of: impl Fn(E) -> Expiry,
    ) {
        self.reserve(log.entries.len(), 0);
        let buffer_start = self.append_buffer(log.bytes);
        for Entry { key, change } in log.entries {
            let key = Span { start: buffer_start + key.start, length: key.len() };
            match change {
                Change::Copied(length, expiry) => {
                    // The value follows its key in the buffer.
                    let value = Span { start: key.start + key.length, length: length.into() };
                    self.put_buffered(key, value, expiry_of(expiry));
                }
                Change::Held(value, expiry) => self.put_any(key, payload_of(*value), expiry_of(expiry)),
                Change::SetExpiry(expiry) => self.set_expiry_buffered(key, expiry_of(expiry)),
                Change::Delete => self.delete_buffered(key),
                Change::Cancelled => {}
            }
        }
    }

    /// Appends the last write of each key, in key order.
    pub(crate) fn append_sorted<V: HeldValue + Into<Payload<'static>>, E: Copy>(
        &mut self,
        log: Log<V, E>,
        expiry_of: impl Fn(E) -> Expiry,
    ) {
        if log.is_ascending {
            return self.append_log(log, Into::into, expiry_of);
        }

        // Each position in the log comes with a word that is equal for equal keys, so most comparisons need
        // not read the keys. Of the writes of one key, the newest is sorted first, and `dedup_by` keeps only
        // that one.
        let mut sorted = sort_positions(0..log.entries.len(), |position| log.key(position));
        sorted.dedup_by(|(older_word, older_position), (newer_word, newer_position)| {
            older_word == newer_word && log.key(*older_position) == log.key(*newer_position)
        });

        self.reserve(sorted.len(), log.bytes.len());
        // Key order jumps around in the log. So three passes over each chunk overlap its cache misses: the
        // first prefetches the entries, the second their bytes, and the third copies.
        for chunk in sorted.chunks(PREFETCH_WRITES) {
            for &(_, position) in chunk {
                prefetch(&log.entries[position]);
            }
            for &(_, position) in chunk {
                prefetch_lines::<PREFETCH_LINES, _>(&log.bytes[log.entries[position].key.start..]);
            }
            for &(_, position) in chunk {
                let key = log.key(position);
                match log.write(position) {
                    Some(Write::Put(Value::Borrowed(value), expiry)) => {
                        self.put(key, value.into(), expiry_of(expiry))
                    }
                    Some(Write::Put(Value::Held(value), expiry)) => {
                        self.put(key, value.into(), expiry_of(expiry))
                    }
                    Some(Write::SetExpiry(expiry)) => self.set_expiry(key, expiry_of(expiry)),
                    Some(Write::Delete) => self.delete(key),
                    None => {}
                }
            }
        }
    }
}
