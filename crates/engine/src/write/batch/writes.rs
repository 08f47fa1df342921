//! Contents that have only puts and deletes by key: the log in which a transaction buffers its writes.

use super::payload::PayloadSource;
use super::{Content, Contents, Expiry, Held, Operation, Payload};
use crate::env::{prefetch, prefetch_bytes, reserve_large};
use crate::index::sort_positions;

/// How many writes are prefetched together while they are copied in key order.
const PREFETCH_WRITES: usize = 16;

/// A put, or `None` for a delete.
pub(crate) type Write<'a> = Option<(Payload<'a>, Expiry)>;

impl Contents {
    #[inline]
    pub(crate) fn write(&mut self, key: &[u8], write: Write<'_>) {
        reserve_large(&mut self.operations, 1);
        match write {
            Some((value, expiry)) => self.put(key, value, expiry),
            None => self.delete(key),
        }
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = (&[u8], Write<'_>)> {
        (0..self.operations.len()).map(|at| (self.key_at(at), self.write_at(at)))
    }

    /// Appends the last write of each key of `log`, in key order.
    pub(crate) fn append_last_writes(&mut self, log: Self) {
        let positions = 0..log.operations.len();
        let is_blank = self.operations.is_empty() && self.system.is_empty() && !self.summary.reads_state;
        if is_blank && positions.clone().map(|at| log.key_at(at)).is_sorted_by(|key, next| key < next) {
            *self = log;
            return;
        }
        let mut order = sort_positions(positions, |at| log.key_at(at));
        order.dedup_by(|older, newer| older.0 == newer.0 && log.key_at(older.1) == log.key_at(newer.1));
        self.reserve_for(&log);
        for together in order.chunks(PREFETCH_WRITES) {
            together.iter().for_each(|(_, at)| prefetch(&log.operations[*at]));
            for &(_, at) in together {
                prefetch_bytes::<1>(log.key_at(at));
                if let Operation::Put { value: Content::Copied(value), .. } = log.operations[at] {
                    prefetch_bytes::<3>(log.bytes(value));
                }
            }
            together.iter().for_each(|&(_, at)| self.write(log.key_at(at), log.write_at(at)));
        }
    }

    #[inline]
    fn key_at(&self, at: usize) -> &[u8] {
        match self.operations[at] {
            Operation::Put { key, .. } | Operation::Delete { key } => self.bytes(key),
            _ => unreachable!("the log of a transaction has only puts and deletes"),
        }
    }

    #[inline]
    fn write_at(&self, at: usize) -> Write<'_> {
        let Operation::Put { value, expiry, .. } = &self.operations[at] else { return None };
        let value = match value {
            Content::Copied(span) => self.bytes(*span).into(),
            Content::Held(held) => match (**held).clone() {
                Held::Bytes(bytes) => bytes.into(),
                Held::Value(value) => value.into(),
                Held::Stream(stream) => stream.into(),
                Held::Shared(value) => Payload(PayloadSource::Shared(Box::new(value))),
            },
        };
        Some((value, *expiry))
    }
}
