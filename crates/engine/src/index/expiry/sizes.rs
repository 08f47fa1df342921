//! Adds up the sizes of the live entries, for each keyspace. A size bound applies to these sums.
//!
//! A commit adds the size of each new value, and subtracts the size of the value that it replaces. An expired
//! entry leaves its sum when the index processes the expiry. A dropped namespace leaves the total at once,
//! and keeps its own sum until maintenance has swept its keys out of the index.
//!
//! Invariant: the newest version of a key counts unless it is a tombstone, lies in a deleted range, or has a
//! deadline up to `expired_until`. The size of an entry depends only on its key and its value, so no
//! compaction changes a sum.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::numbers::Timestamp;

/// The shortest header of an entry.
const HEADER_BYTES: u64 = 12;

/// The bytes with which an entry counts towards a size bound. The value counts without compression, and a
/// hash in place of a key has 8 bytes.
#[inline]
pub fn entry_size(key_length: usize, value_length: u64) -> u64 {
    value_length.saturating_add(HEADER_BYTES + key_length as u64)
}

/// The [`entry_size`] for a key of the index, which may begin with the number of its namespace.
#[inline]
pub(crate) fn size_in(space: Space, key: &[u8], value_length: u64) -> u64 {
    let prefix = if matches!(space, Space::Named | Space::NamedHashes) { size_of::<u32>() } else { 0 };
    entry_size(key.len().saturating_sub(prefix), value_length)
}

/// The sum of [`entry_size`] over the live entries of each keyspace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes {
    /// The sum of the default keyspace. It is not in the map, because most commits change only this sum.
    own: u64,
    /// The sum of each namespace.
    named: BTreeMap<Keyspace, u64>,
    /// The dropped namespaces in `named`. A checkpoint omits them, because the log has their drops.
    dropped: BTreeSet<Keyspace>,
    /// The total of all keyspaces, without the dropped namespaces.
    total: u64,
    /// The entries that expire up to this time have left the sums.
    pub(crate) expired_until: Timestamp,
}

impl Sizes {
    /// The sum of all keyspaces but the dropped namespaces.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The sum of one keyspace.
    pub(crate) fn of(&self, keyspace: Keyspace) -> u64 {
        if keyspace.is_own() { self.own } else { self.named.get(&keyspace).copied().unwrap_or(0) }
    }

    /// Changes the sum of a keyspace. Saturates, because a damaged value can report another length than it
    /// had.
    #[inline]
    pub(crate) fn add(&mut self, keyspace: Keyspace, bytes: i64) {
        let sum = if keyspace.is_own() { &mut self.own } else { self.named.entry(keyspace).or_default() };
        let before = *sum;
        *sum = before.saturating_add_signed(bytes);
        let is_in_total = keyspace.is_own() || !self.dropped.contains(&keyspace);
        if is_in_total {
            self.total = self.total.saturating_sub(before).saturating_add(*sum);
        }
    }

    /// Changes the sum of a keyspace for an entry with a deadline, unless that entry has already left the
    /// sums.
    pub(crate) fn add_expiring(&mut self, keyspace: Keyspace, deadline: Timestamp, bytes: i64) {
        if deadline > self.expired_until {
            self.add(keyspace, bytes);
        }
    }

    /// Takes a namespace out of the total.
    pub(crate) fn mark_dropped(&mut self, keyspace: Keyspace) {
        let Some(bytes) = self.named.get(&keyspace) else { return };
        let is_newly_dropped = self.dropped.insert(keyspace);
        if is_newly_dropped {
            self.total = self.total.saturating_sub(*bytes);
        }
    }

    /// Forgets a swept namespace.
    pub(crate) fn remove(&mut self, keyspace: Keyspace) {
        let bytes = self.named.remove(&keyspace).unwrap_or(0);
        let has_left_total = self.dropped.remove(&keyspace);
        if !has_left_total {
            self.total = self.total.saturating_sub(bytes);
        }
    }

    /// Encodes the sums for a checkpoint. The first pair is `expired_until` and the sum of the default
    /// keyspace. Each further pair is the number of a namespace and its sum.
    pub(crate) fn encode(&self) -> impl Iterator<Item = [u64; 2]> {
        let named = self.named.iter().map(|(keyspace, bytes)| [keyspace.number().into(), *bytes]);
        [[self.expired_until.0, self.own]].into_iter().chain(named)
    }

    /// The reverse of [`Self::encode`]; `None` if the pairs are invalid.
    pub(crate) fn decode(pairs: &[[u64; 2]]) -> Option<Self> {
        let (&[time, own], named) = pairs.split_first()?;
        let mut sizes = Self { own, total: own, expired_until: Timestamp(time), ..Self::default() };
        for &[number, bytes] in named {
            let namespace = Keyspace::numbered(u32::try_from(number).ok()?)?;
            sizes.add(namespace, i64::try_from(bytes).ok()?);
        }
        Some(sizes)
    }
}
