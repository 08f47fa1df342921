//! Versions that compaction moves. Compaction first copies an entry, then relocates it, and finally removes
//! the old segment. A segment of the test log holds eight entries.

use std::sync::Arc;

use super::compaction;
use super::store::{DELETE, PLAIN, Store, flooded_hash, flooded_keys, hash_of, key, keyed};
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;
use crate::index::{IndexKey, Version};
use crate::numbers::Sequence;

/// Copies a version into a new segment, and relocates it. Returns the copy, unless the index refuses the
/// move.
fn copy_and_relocate(store: &Store, version: Version) -> Option<Version> {
    let to = store.log.copy(version.address, store.log.compacted_segment());
    let moved = store.index.relocate_one(version.address, to.address);
    moved.then_some(to)
}

/// A writer first looks up the previous version of a key. Later it asks for the key revision of that version.
/// Compaction may move the version in between.
#[test]
fn f11_the_key_revision_of_a_version_that_moved_after_its_lookup_is_known() {
    let mut store = Store::default();
    // The ninth entry begins a new segment, so that the first segment can be compacted.
    let keys: Vec<_> = (0..9).map(key).collect();
    store.write_all(&keys, PLAIN);
    let name = IndexKey { space: Space::Keys, key: &keys[0], hash: hash_of(Space::Keys, &keys[0]) };
    let previous = store.index.previous_slow_path(&name).expect("it was written");
    let reader = store.index.reader();
    let first = KeyRevision::first(Sequence(1));
    assert_eq!(store.index.revision(|| name, &previous, &reader), first);

    let inputs = store.log.compaction_inputs(1, 1);
    compaction::compact(&store.log, &store.index, &inputs, &mut |_| ());
    for &slot in inputs.iter() {
        store.log.remove(slot);
    }
    assert_eq!(
        store.log.at(previous.version.address).map(|stored| stored.bytes),
        None,
        "it is gone from there"
    );
    // With the old log reader, and with one that knows the new segment.
    assert_eq!(store.index.revision(|| name, &previous, &reader), first);
    assert_eq!(store.index.revision(|| name, &previous, &store.index.reader()), first);
}

/// A writer once took a key in a collision bucket for absent, if compaction moved its entry between the search
/// of the bucket and the read of the entry.
#[test]
fn f11_a_writer_finds_a_colliding_key_that_moves_during_its_lookup() {
    let mut store = Store::default();
    let keys = flooded_keys(100);
    store.write_all(&keys, PLAIN);
    let store = Arc::new(store);
    let compacting = Arc::clone(&store);
    store.log.before_next_show(move || {
        let inputs = compacting.log.compaction_inputs(1, 1);
        compaction::compact(&compacting.log, &compacting.index, &inputs, &mut |_| ());
        for &slot in inputs.iter() {
            compacting.log.remove(slot);
        }
    });

    let name = IndexKey { space: Space::Keys, key: &keys[0], hash: flooded_hash() };
    let previous = store.index.previous_slow_path(&name);
    assert_eq!(Arc::strong_count(&store), 1, "the compaction has run");
    assert_eq!(previous.map(|found| found.version.bytes), Some(1));
}

#[test]
fn f11_a_relocation_moves_only_the_version_at_its_address() {
    let mut store = Store::default();
    let hash = hash_of(Space::Keys, b"k");
    let [first] = store.write(&[keyed(b"k", PLAIN)])[..] else { panic!("one entry, one version") };
    let [second] = store.write(&[keyed(b"k", PLAIN)])[..] else { panic!("one entry, one version") };

    // After both versions have moved, each view finds the copy of its own version.
    let [old, new] = [first, second].map(|version| copy_and_relocate(&store, version));
    let at = |sequence| store.index.get(b"k", hash, store.view(sequence, 0));
    assert_eq!([at(1), at(2)], [old, new]);
    assert!(old.is_some() && new.is_some());

    // The index refuses to move a version from an address at which it no longer holds that version.
    let refused = |from: Address| !store.index.relocate_one(from, first.address);
    assert!(refused(second.address), "it has moved already");
    assert_eq!([at(1), at(2)], [old, new]);
    assert_eq!(store.collect(2, 0), [1]);
    assert!(refused(old.unwrap().address), "collected meanwhile");
}

/// A compaction copies the versions that the index holds at that moment. A version may be overwritten and
/// collected before the compaction ends. The index never reports its copy as dropped, so it must not count
/// that copy as live.
#[test]
fn f11_a_version_that_is_dropped_while_it_is_copied_is_not_relocated() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..20).map(key).collect();
    store.write_all(&keys, PLAIN);

    // Compaction copies the two full segments, with the versions 1 to 16.
    let inputs = store.log.compaction_inputs(2, 1);
    assert_eq!(inputs.len(), 2);
    let moved = compaction::copy_held(&store.log, &store.index, &inputs);
    assert_eq!(moved.len(), 16);

    // The versions 21 to 24 replace the first four, which are collected together with the two tombstones.
    store.write(&[
        keyed(&keys[0], PLAIN),
        keyed(&keys[1], DELETE),
        keyed(&keys[2], PLAIN),
        keyed(&keys[3], DELETE),
    ]);
    assert_eq!(store.collect(2, 0), [1, 2, 3, 4, 22, 24]);

    // Only the other copies are relocated, and all keys read correctly without the old segments.
    let relocated = compaction::relocate(&store.index, moved);
    let mut relocated: Vec<u64> = relocated.iter().map(|moved| moved.to.bytes).collect();
    relocated.sort_unstable();
    assert_eq!(relocated, (5..=16).collect::<Vec<_>>());
    for &slot in inputs.iter() {
        store.log.remove(slot);
    }
    let found: Vec<_> = keys.iter().map(|key| store.get(key, 2, 0)).collect();
    let expected = [Some(21), None, Some(23), None].into_iter().chain((5..=20).map(Some));
    assert_eq!(found, expected.collect::<Vec<_>>());
}

#[test]
fn f11_a_queued_version_is_dropped_at_its_new_address() {
    let mut store = Store::default();
    let mut versions = store.write(&[keyed(b"k", PLAIN), keyed(b"gone", PLAIN)]);
    versions.extend(store.write(&[keyed(b"k", PLAIN), keyed(b"gone", DELETE)]));

    // Move each of the four versions twice.
    let mut moved: Vec<Version> = Vec::new();
    for version in versions {
        let once = copy_and_relocate(&store, version).expect("a snapshot holds it");
        moved.push(copy_and_relocate(&store, once).expect("a snapshot holds it"));
    }

    // All versions are garbage except the third, the new value of `k`.
    let mut dropped = Vec::new();
    store.index.collect(store.view(2, 0), &mut |version| dropped.push((version.bytes, version.address)));
    dropped.sort_unstable();
    assert_eq!(dropped, [0, 1, 3].map(|at| (moved[at].bytes, moved[at].address)));
}
