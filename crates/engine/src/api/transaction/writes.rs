//! The buffered writes of a transaction in one keyspace.
//!
//! A write is appended to a log, and only a later read moves the log into sorted maps. The maps are persistent:
//! a range takes a copy in constant time, and later writes do not change that copy.
//!
//! Invariant: the log is newer than the maps, and the maps are newer than the deleted ranges. No key is in both
//! maps.

use bytes::Bytes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::span_set::SpanSet;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::limits::{BATCH_BYTES_MAX, COMMIT_OPERATIONS_MAX};
use crate::format::range::KeySpan;
use crate::write::batch::{Batch, Contents, Expiry, Payload, Write};

pub(super) type Puts = RedBlackTreeMapSync<Bytes, (Payload<'static>, Expiry)>;
pub(super) type Deletes = RedBlackTreeSetSync<Bytes>;

#[derive(Debug, Default)]
pub(super) struct Writes {
    log: Contents,
    puts: Puts,
    deletes: Deletes,
    deleted_ranges: SpanSet,
}

/// The value that a transaction reads after its own put.
pub(super) fn value_of(key: &[u8], value: &Payload<'_>) -> Result<Bytes> {
    value.bytes().ok_or_else(|| {
        let text = format!(
            "{} was put as a stream by this transaction, and can be read when it has committed",
            escape_key(key)
        );
        Error::new(ErrorKind::InvalidInput, text)
    })
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.log.operations.is_empty()
            && self.puts.is_empty()
            && self.deletes.is_empty()
            && self.deleted_ranges.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, key: &[u8], write: Write<'_>) {
        self.log.write(key, write);
        // A log beyond the limits may repeat keys, and the maps keep only their last writes.
        if self.log.operations.len() > COMMIT_OPERATIONS_MAX || self.log.summary.bytes > BATCH_BYTES_MAX {
            self.sort_log();
        }
    }

    pub(super) fn delete_range(&mut self, span: KeySpan) {
        if span.is_empty() {
            return;
        }
        self.sort_log();
        let keys: Vec<_> = self.puts.range::<[u8], _>(span.bounds()).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.puts.remove_mut(&key);
        }
        self.deleted_ranges.insert(span);
    }

    /// The result of reading `key`; `None` if the snapshot decides it.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Result<Option<Bytes>>> {
        self.sort_log();
        if let Some((value, _)) = self.puts.get(key) {
            return Some(value_of(key, value).map(Some));
        }
        (self.deletes.contains(key) || self.deleted_ranges.find(key).is_some()).then_some(Ok(None))
    }

    /// The writes of single keys so far.
    pub(super) fn freeze(&mut self) -> (Puts, Deletes) {
        self.sort_log();
        (self.puts.clone(), self.deletes.clone())
    }

    fn sort_log(&mut self) {
        if self.log.operations.is_empty() {
            return;
        }
        for (key, write) in std::mem::take(&mut self.log).writes() {
            if let Some((value, expiry)) = write {
                self.deletes.remove_mut(key);
                self.puts.insert_mut(Bytes::copy_from_slice(key), (value.into_owned(), expiry));
            } else {
                self.puts.remove_mut(key);
                self.deletes.insert_mut(Bytes::copy_from_slice(key));
            }
        }
    }

    /// Appends the deleted ranges, and then the last write of each key in key order.
    pub(super) fn append_to(self, batch: &mut Batch) {
        let Self { mut log, puts, deletes, deleted_ranges } = self;
        for bounds in deleted_ranges.iter() {
            batch.delete_range(bounds).has_distinct_keys = false;
        }
        let newer = log.operations.len();
        puts.iter().for_each(|(key, put)| log.write(key, Some(put.clone())));
        deletes.iter().for_each(|key| log.write(key, None));
        drop((puts, deletes));
        log.operations.rotate_left(newer);
        batch.contents.append_last_writes(log);
    }
}
