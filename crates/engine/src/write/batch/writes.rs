//! Moves the buffered writes of a transaction into its batch.

use pentad_draft::{Change, Entry, HeldValue, Log, Value, Write};

use super::{Contents, Expiry, Payload, Span};
use crate::env::{prefetch, prefetch_bytes};
use crate::index::sort_positions;

/// How many writes are prefetched together while they are copied in key order.
const PREFETCH_WRITES: usize = 16;

impl Contents {
    /// Appends the writes in their order. An empty batch takes the buffer of the log over.
    pub(crate) fn append_log<V: HeldValue, E: Copy>(
        &mut self,
        log: Log<V, E>,
        payload_of: impl Fn(V) -> Payload<'static>,
        expiry_of: impl Fn(E) -> Expiry,
    ) {
        self.reserve(log.entries.len(), 0);
        let base = self.append_buffer(log.bytes);
        for Entry { key, change } in log.entries {
            let key = Span { start: base + key.start, length: key.len() };
            match change {
                Change::Copied(length, expiry) => {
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
        let mut order = sort_positions(0..log.entries.len(), |at| log.key(at));
        // Of the writes of one key, the last is sorted first, and it stays. Equal keys have equal words.
        order.dedup_by(|(older_word, older_at), (newer_word, newer_at)| {
            older_word == newer_word && log.key(*older_at) == log.key(*newer_at)
        });
        self.reserve(order.len(), log.bytes.len());
        for chunk in order.chunks(PREFETCH_WRITES) {
            for &(_, at) in chunk {
                prefetch(&log.entries[at]);
            }
            for &(_, at) in chunk {
                prefetch_bytes::<4>(&log.bytes[log.entries[at].key.start..]);
            }
            for &(_, at) in chunk {
                let key = log.key(at);
                match log.write(at) {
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
