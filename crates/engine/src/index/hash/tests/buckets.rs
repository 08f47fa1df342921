//! Tests of the collision buckets.

use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::hash::buckets::{Bucket, CollisionBuckets};
use crate::numbers::Sequence;

fn at(place: u64) -> Address {
    Address::new(place)
}

/// A collision bucket of three keys; the newest is neither the first nor the last.
fn bucket() -> Bucket {
    let mut bucket = Bucket::default();
    for (key, sequence, ordinal, place) in [(b"a", 1, 0, 1), (b"b", 2, 1, 2), (b"c", 2, 0, 3)] {
        assert_eq!(bucket.set(Space::Keys, key, at(place), (Sequence(sequence), ordinal)), None);
    }
    bucket
}

fn order(bucket: &Bucket) -> Vec<(Vec<u8>, Address)> {
    bucket.by_rank().map(|((_, key), address)| (key.to_vec(), address)).collect()
}

#[test]
fn f15_a_bucket_finds_keys_by_name_and_by_rank() {
    let mut bucket = bucket();
    assert_eq!(order(&bucket), [(b"b".to_vec(), at(2)), (b"c".to_vec(), at(3)), (b"a".to_vec(), at(1))]);
    assert_eq!(bucket.find(Space::Hashes, b"a"), None);
    assert_eq!(bucket.set(Space::Keys, b"a", at(4), (Sequence(3), 0)), Some(at(1)));
    assert_eq!(order(&bucket), [(b"a".to_vec(), at(4)), (b"b".to_vec(), at(2)), (b"c".to_vec(), at(3))]);
    assert!(bucket.replace(Space::Keys, b"b", at(5)));
    assert!(!bucket.replace(Space::Keys, b"d", at(6)));
    assert_eq!(order(&bucket), [(b"a".to_vec(), at(4)), (b"b".to_vec(), at(5)), (b"c".to_vec(), at(3))]);
    assert_eq!(bucket.find(Space::Keys, b"b"), Some(at(5)));
}

#[test]
fn f15_a_key_leaves_a_bucket_only_with_its_newest_version() {
    let mut bucket = bucket();
    assert!(!bucket.remove(Space::Keys, b"a", at(2)), "that is another key's");
    assert!(!bucket.remove(Space::Hashes, b"a", at(1)), "that is the other space's");
    assert!(bucket.remove(Space::Keys, b"a", at(1)));
    assert!(!bucket.remove(Space::Keys, b"a", at(1)));
    assert!(!bucket.search_and_remove(at(1)));
    assert!(bucket.search_and_remove(at(2)));
    assert_eq!(order(&bucket), [(b"c".to_vec(), at(3))]);
}

#[test]
fn f15_only_a_listed_hash_has_a_bucket() {
    let buckets = CollisionBuckets::default();
    assert!(!buckets.has(7));
    assert_eq!(buckets.memory_bytes(), 0);
    buckets.list(7, bucket());
    assert!(buckets.has(7) && !buckets.has(8));
    assert_eq!(buckets.read(7, |bucket| bucket.find(Space::Keys, b"c")), Some(Some(at(3))));
    assert_eq!(buckets.change(8, |_| ()), None);
    assert!(buckets.memory_bytes() > 3 * 2 * 24);
}
