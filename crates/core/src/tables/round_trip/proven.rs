//! The set of the proven paths of this process. It has a fixed size, and a path that it forgets only costs a trial.
//!
//! Relaxed: a path publishes no other memory.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

const BUCKETS: usize = 1024;
const SLOTS_PER_BUCKET: usize = 8;
const EMPTY: u64 = 0;

type Bucket = [AtomicU64; SLOTS_PER_BUCKET];

static PATHS: [Bucket; BUCKETS] = [const { [const { AtomicU64::new(EMPTY) }; SLOTS_PER_BUCKET] }; BUCKETS];

#[inline]
fn bucket_of(path: u64) -> &'static Bucket {
    &PATHS[(path & 0xffff) as usize % BUCKETS]
}

#[inline]
pub(super) fn contains(path: u64) -> bool {
    bucket_of(path).iter().any(|slot| slot.load(Relaxed) == path)
}

/// Adds `path`. In a full bucket, it replaces the oldest path.
pub(super) fn insert(path: u64) {
    if contains(path) {
        return;
    }
    let mut moved = path;
    for slot in bucket_of(path) {
        moved = slot.swap(moved, Relaxed);
    }
}
