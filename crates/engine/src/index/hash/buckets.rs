//! Collision buckets: the keys of a hash that very many keys share.
//!
//! An attacker can craft keys that collide on all 64 bits of their hash. The hash index would compare them
//! one by one. So when a hash has more than [`COLLISIONS_MAX`](super::table::COLLISIONS_MAX) keys, all of
//! them move into a bucket. The same happens if their page of the hash index is full and cannot be split.
//!
//! A bucket has two B-trees. One finds a key. The other orders the keys by the rank of their newest versions,
//! because a lookup by hash alone wants the key that was written last. Both searches are logarithmic. Nearly
//! no hash has a bucket, so a small filter spares most calls the search for one.
//!
//! Invariant: once a hash has a bucket, the bucket has all its keys. Before that, the hash index has them. A
//! bucket exists until the store is closed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dashmap::DashMap;

use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::Rank;
use crate::index::memory::{bytes_of, shared_key_bytes, tree_bytes};

/// The size of the filter: 32 words, or 2,048 bits.
const FILTER_WORDS: usize = 32;

/// A key with its space.
type Name = (Space, Arc<[u8]>);

/// All collision buckets, by hash.
#[derive(Debug, Default)]
pub(crate) struct CollisionBuckets {
    /// A Bloom filter in which each hash with a bucket sets one bit. Bits are never cleared.
    filter: [AtomicU64; FILTER_WORDS],
    by_hash: DashMap<u64, Bucket>,
}

/// The keys of one hash.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// The address and the rank of the newest version of each key.
    by_name: BTreeMap<Name, (Address, Rank)>,
    /// The same versions in the order of their ranks.
    by_rank: BTreeMap<(Rank, Name), Address>,
}

impl CollisionBuckets {
    /// Whether the hash may have a bucket. Only `false` is certain. Takes no lock.
    #[inline]
    pub(crate) fn may_have(&self, hash: u64) -> bool {
        self.filter_word(hash).load(Ordering::Acquire) & Self::filter_bit(hash) != 0
    }

    /// The lowest bits of a hash choose its bit in a word of the filter.
    #[inline]
    fn filter_bit(hash: u64) -> u64 {
        1 << (hash % 64)
    }

    /// The upper half of a hash chooses its word of the filter.
    #[inline]
    fn filter_word(&self, hash: u64) -> &AtomicU64 {
        &self.filter[(hash >> 32) as usize % FILTER_WORDS]
    }

    fn is_empty(&self) -> bool {
        self.filter.iter().all(|word| word.load(Ordering::Acquire) == 0)
    }

    /// Calls `read` with the bucket of a hash, if it has one.
    pub(crate) fn read<R>(&self, hash: u64, read: impl FnOnce(&Bucket) -> R) -> Option<R> {
        if !self.may_have(hash) {
            return None;
        }
        self.by_hash.get(&hash).map(|bucket| read(&bucket))
    }

    /// Whether a hash has a bucket.
    pub(crate) fn has(&self, hash: u64) -> bool {
        self.read(hash, |_| ()).is_some()
    }

    /// Calls `change` with the bucket of a hash, if it has one.
    #[inline]
    pub(crate) fn change<R>(&self, hash: u64, change: impl FnOnce(&mut Bucket) -> R) -> Option<R> {
        if !self.may_have(hash) {
            return None;
        }
        self.by_hash.get_mut(&hash).map(|mut bucket| change(&mut bucket))
    }

    /// Adds the bucket of a hash.
    pub(crate) fn list(&self, hash: u64, bucket: Bucket) {
        // The bucket must be in the map before its bit announces it.
        self.by_hash.insert(hash, bucket);
        self.filter_word(hash).fetch_or(Self::filter_bit(hash), Ordering::Release);
    }

    /// The keys of all buckets, for a checkpoint. They are sorted by hash, and then by rank.
    pub(crate) fn all(&self) -> Vec<BucketEntry> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut all = Vec::new();
        for bucket in &self.by_hash {
            let hash = *bucket.key();
            for ((rank, _), address) in &bucket.by_rank {
                all.push(BucketEntry { hash, address: *address, rank: *rank });
            }
        }
        all.sort_unstable_by_key(|entry| (entry.hash, entry.rank));
        all
    }

    /// An estimate of the bytes held.
    pub(crate) fn memory_bytes(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }
        self.by_hash.iter().map(|bucket| bucket.memory_bytes()).sum()
    }
}

impl Bucket {
    /// Makes `address` the newest version of a key. Returns the previous address.
    pub(crate) fn set(&mut self, space: Space, key: &[u8], address: Address, rank: Rank) -> Option<Address> {
        let name = (space, Arc::from(key));
        let before = self.remove_name(&name);
        self.by_rank.insert((rank, name.clone()), address);
        self.by_name.insert(name, (address, rank));
        before
    }

    /// The address of the newest version of a key.
    pub(crate) fn find(&self, space: Space, key: &[u8]) -> Option<Address> {
        self.by_name.get(&(space, Arc::from(key))).map(|(address, _)| *address)
    }

    /// Removes a key if its newest version is at `address`. Returns whether it did.
    pub(crate) fn remove(&mut self, space: Space, key: &[u8], address: Address) -> bool {
        if self.find(space, key) != Some(address) {
            return false;
        }
        self.remove_name(&(space, Arc::from(key))).is_some()
    }

    /// Removes the key whose newest version is at `address`, and returns whether there was one. This scans
    /// the whole bucket, so it is only for a caller that cannot read the key.
    pub(crate) fn search_and_remove(&mut self, address: Address) -> bool {
        let found = self.by_name.iter().find(|(_, (newest, _))| *newest == address);
        let Some((name, _)) = found else { return false };
        let name = name.clone();
        self.remove_name(&name).is_some()
    }

    /// Changes the address of the newest version of a key, and keeps its rank. Returns whether the key
    /// exists.
    pub(crate) fn replace(&mut self, space: Space, key: &[u8], to: Address) -> bool {
        let name = (space, Arc::from(key));
        let Some((address, rank)) = self.by_name.get_mut(&name) else { return false };
        *address = to;
        self.by_rank.insert((*rank, name), to);
        true
    }

    /// The newest version of every key, the highest rank first.
    pub(crate) fn by_rank(&self) -> impl Iterator<Item = (&Name, Address)> {
        self.by_rank.iter().rev().map(|((_, name), address)| (name, *address))
    }

    /// Removes a key from both trees, and returns its address.
    fn remove_name(&mut self, name: &Name) -> Option<Address> {
        let (address, rank) = self.by_name.remove(name)?;
        self.by_rank.remove(&(rank, name.clone()));
        Some(address)
    }

    fn memory_bytes(&self) -> u64 {
        let keys: u64 = self.by_name.keys().map(|(_, key)| shared_key_bytes(key.len())).sum();
        keys + tree_bytes(self.by_name.len(), size_of::<(Name, Address, Rank)>())
            + tree_bytes(self.by_rank.len(), size_of::<(Rank, Name, Address)>())
            + bytes_of(1, size_of::<Self>())
    }
}

/// The newest entry of a key in a collision bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BucketEntry {
    pub(crate) hash: u64,
    pub(crate) address: Address,
    pub(crate) rank: Rank,
}

#[cfg(test)]
mod tests {
    use super::{Bucket, CollisionBuckets};

    /// One overfull page once took all lookups of absent keys off the fast path.
    #[test]
    fn a_few_buckets_affect_few_other_hashes() {
        let buckets = CollisionBuckets::default();
        let mut random = pentad_testkit::Random::new(1);
        let with_bucket = [(); 10].map(|()| random.bits());
        for hash in with_bucket {
            buckets.list(hash, Bucket::default());
        }
        assert!(with_bucket.iter().all(|hash| buckets.has(*hash)));

        // Ten of 2,048 bits are set, so about 50 of 10,000 other hashes pass the filter.
        let false_positives = (0..10_000).filter(|_| buckets.may_have(random.bits())).count();
        assert!(false_positives < 100);
    }
}
