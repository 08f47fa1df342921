//! Letting go of a whole namespace.
//!
//! Invariant: every view in use includes the commit that dropped the namespace, so no caller reads or writes
//! its keys. The garbage queue frees the versions that it holds. The sweep removes the newest version of each
//! key.

use std::ops::Bound;

use super::accounts::Ledgers;
use super::entries::Entries;
use super::facade::Index;
use super::version::{Extent, View};
use crate::format::keyspace::Keyspace;
use crate::numbers::Sequence;

/// Keys that are let go of under one hold of the lock.
const SLICE: usize = 256;

impl<E: Entries> Index<E> {
    /// Forgets every key of a namespace; `dropped` is called for each version that this lets go of. Its records stay in the
    /// runs until the segments that they lead to are removed. Costs time in proportion to the keys.
    pub(crate) fn sweep(&self, keyspace: Keyspace, horizon: View, dropped: &mut dyn FnMut(&Extent)) {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let upper = upper.as_ref().map(Vec::as_slice);
        for space in [keyspace.keys(), keyspace.hashes()] {
            let mut lower = lower.clone();
            loop {
                let bounds = (lower.as_ref().map(Vec::as_slice), upper);
                let mut keys: Vec<Vec<u8>> = Vec::new();
                self.each(space, None, bounds, super::Direction::Forward, &mut |key, _| {
                    keys.push(key.to_vec());
                    let is_enough = keys.len() >= SLICE && !key.is_empty();
                    if is_enough {
                        std::ops::ControlFlow::Break(())
                    } else {
                        std::ops::ControlFlow::Continue(())
                    }
                });
                let ranges = self.hidden();
                let _writer = self.writer();
                let mut ledgers = Ledgers::default();
                for key in keys.iter().filter(|key| space.keyspace(key) == keyspace) {
                    let hash = space.hash(key);
                    // A tombstone waits in the queue, and an unreadable entry may belong to another key.
                    let newest = self.newest(space, key, hash);
                    let newest = newest.filter(|newest| newest.is_readable() && !newest.is_tombstone());
                    if let Some(newest) = newest
                        && self.forget(hash, newest.address)
                    {
                        dropped(&newest.extent());
                        // A key in a deleted range has already left the accounts.
                        let counted =
                            Some(newest).filter(|newest| !ranges.hides_from_any(space, key, newest));
                        ledgers.replace(space, hash, counted, None);
                    }
                }
                self.settle(Sequence(0), ledgers);
                match keys.last() {
                    Some(last) if keys.len() >= SLICE && !last.is_empty() => {
                        lower = Bound::Excluded(last.clone())
                    }
                    _ => break,
                }
            }
        }
        self.raise_horizon(horizon);
    }
}
