//! `KeyIndex`: a hash table of positions in a list of keys. The list keeps the keys themselves.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The clients of a server choose the keys, so they must not know their hashes.
static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex(HashTable<Slot>);

/// With the hash in each slot, the table grows without reading a key.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u32,
    position: u32,
}

fn hash_of(key: &[u8]) -> u32 {
    (xxh3_64_with_seed(key, *SEED) >> 32) as u32
}

/// The table uses both the highest and the lowest bits.
#[inline]
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl KeyIndex {
    #[inline]
    pub(crate) fn reserve(&mut self, additional: usize) {
        self.0.reserve(additional, |slot| widen(slot.hash));
    }

    pub(crate) fn find<'k>(&self, key: &[u8], key_at: impl Fn(usize) -> &'k [u8]) -> Option<usize> {
        let hash = hash_of(key);
        let is_same = |slot: &Slot| slot.hash == hash && key_at(slot.position as usize) == key;
        self.0.find(widen(hash), is_same).map(|slot| slot.position as usize)
    }

    /// The position that `key` already has. A new key gets `position`.
    #[inline]
    pub(crate) fn find_or_insert<'k>(
        &mut self,
        key: &[u8],
        position: usize,
        key_at: impl Fn(usize) -> &'k [u8],
    ) -> Option<usize> {
        let hash = hash_of(key);
        let is_same = |slot: &Slot| slot.hash == hash && key_at(slot.position as usize) == key;
        match self.0.entry(widen(hash), is_same, |slot| widen(slot.hash)) {
            Entry::Occupied(slot) => Some(slot.get().position as usize),
            Entry::Vacant(slot) => {
                let position = u32::try_from(position).expect("a transaction has fewer than 2^32 keys");
                slot.insert(Slot { hash, position });
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8], position: usize) {
        if let Ok(slot) = self.0.find_entry(widen(hash_of(key)), |slot| slot.position as usize == position) {
            slot.remove();
        }
    }
}
