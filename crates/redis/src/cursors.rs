//! SCAN cursors: maps the numbers that clients see to positions in the keyspace.
//!
//! Invariant: a cursor continues where its page ended, on any connection of this node, as long as it is among
//! the newest [`CURSORS_MAX`].

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;

use crate::random;

/// The most cursors that a node remembers.
const CURSORS_MAX: usize = 10_000;

/// The position at which a scan continues.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// The common prefix of the scanned keys.
    pub(crate) prefix: Bytes,
    /// The page token of the previous page.
    pub(crate) token: Bytes,
}

/// The cursors of a node.
#[derive(Debug, Default)]
pub(crate) struct Cursors {
    newest: Mutex<VecDeque<(u64, Position)>>,
}

impl Cursors {
    /// A new cursor for a position.
    pub(crate) fn add(&self, place: Position) -> u64 {
        // Clients store cursors in signed integers, and 0 means the end.
        let cursor = (random::number() >> 1).max(1);
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.len() == CURSORS_MAX {
            newest.pop_front();
        }
        newest.push_back((cursor, place));
        cursor
    }

    /// The position of a cursor; `None` if it was evicted.
    pub(crate) fn find(&self, cursor: u64) -> Option<Position> {
        let newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        newest.iter().rev().find(|(known, _)| *known == cursor).map(|(_, place)| place.clone())
    }
}
