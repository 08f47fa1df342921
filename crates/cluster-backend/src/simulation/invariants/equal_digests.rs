//! Equal digests: stores at the same index hold the same keys, values, deadlines, versions and system entries,
//! and have the same sequence and time.

use std::hash::Hash;

use pentad_engine::{Result, Store};

use super::Ledger;
use crate::simulation::executor::{count, fail, here};
use crate::simulation::workloads::registers::HASH;

pub(super) fn check(ledger: &mut Ledger, index: u64, store: &Store) {
    let digest = match digest(store) {
        Ok(digest) => digest,
        Err(_) if here().storage.is_off() => return,
        Err(error) => return fail("equal digests", format!("a store cannot be read: {error}")),
    };
    if here().storage.shares_every_value.get() && store.stats().linked_bytes > 0 {
        count("digests of stores with linked segments");
    }
    if *ledger.digests.entry(index).or_insert(digest) != digest {
        fail("equal digests", format!("the store of machine {} differs at index {index}", here().machine));
    }
}

fn digest(store: &Store) -> Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    (store.sequence().0, store.now().0, store.len(), store.system_entries("")?).hash(&mut hasher);
    store.get_hashed(HASH)?.as_deref().hash(&mut hasher);
    for row in store.iter() {
        let (key, value) = row?;
        let info = store
            .entry_info(&key)?
            .map(|info| (info.sequence.0, info.versions, info.deadline.map(|at| at.0)));
        (key, &*value, info).hash(&mut hasher);
    }
    Ok(hasher.finalize())
}
