//! `UnsignedRows`: the rows in which the last increment of a handle has found a number that is not negative.
//!
//! The store adds to any `i64`, so an unsigned table first reads its row. That read spreads concurrent increments over
//! more syncs, so a busy row skips it.
//!
//! Invariant: a wrong answer lets at most the increments in progress change a negative number, and they report that.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use pentad_keyspace::key_hash;

const SLOTS: usize = 32;

/// The hashes of the rows. A new one replaces the old one in its slot.
#[derive(Debug, Default)]
pub(super) struct UnsignedRows([AtomicU64; SLOTS]);

impl UnsignedRows {
    pub(super) fn contains(&self, namespace: &str, key: &[u8]) -> bool {
        let (slot, hash) = self.slot(namespace, key);
        slot.load(Relaxed) == hash
    }

    pub(super) fn set(&self, namespace: &str, key: &[u8], is_unsigned: bool) {
        let (slot, hash) = self.slot(namespace, key);
        slot.store(if is_unsigned { hash } else { !hash }, Relaxed);
    }

    fn slot(&self, namespace: &str, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = key_hash(key) ^ key_hash(namespace.as_bytes()).rotate_left(1);
        (&self.0[usize::from(hash.to_le_bytes()[0]) % SLOTS], hash)
    }
}
