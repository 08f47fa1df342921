//! SCAN cursors: maps the numbers that clients see to the last key of their page.
//!
//! Invariant: a double holds every cursor exactly, because clients in JavaScript and Lua have no other numbers.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;

use crate::random;
use crate::server::locked;

/// The most cursors that a node remembers.
const CURSORS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Cursors {
    newest: Mutex<VecDeque<(u64, Bytes)>>,
}

impl Cursors {
    /// A new cursor that continues after `key`.
    pub(crate) fn add(&self, key: &[u8]) -> u64 {
        // 0 means the end.
        let cursor = (random::number() >> (u64::BITS - f64::MANTISSA_DIGITS)).max(1);
        let mut newest = locked(&self.newest);
        if newest.len() == CURSORS_MAX {
            newest.pop_front();
        }
        newest.push_back((cursor, Bytes::copy_from_slice(key)));
        cursor
    }

    /// The key of a cursor; `None` if it was evicted, or belongs to another node.
    pub(crate) fn find(&self, cursor: u64) -> Option<Bytes> {
        locked(&self.newest).iter().rev().find(|(known, _)| *known == cursor).map(|(_, key)| key.clone())
    }
}
