//! Versions that compaction moves.

use super::compaction;
use super::store::{DELETE, PLAIN, Store, hash_of, key, keyed};
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;
use crate::index::{IndexKey, Version};
use crate::numbers::Sequence;

fn move_it(store: &Store, version: Version) -> Option<Version> {
    let to = store.log.copy(version.address, store.log.compacted_segment());
    let moved = store.index.relocate_one(version.address, to.address);
    moved.then_some(to)
}

/// A writer resolves the previous versions first, and asks for their key revisions later.
#[test]
fn f11_the_key_revision_of_a_version_that_moved_after_its_lookup_is_known() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..9).map(key).collect();
    store.write(&keys.iter().map(|key| keyed(key, PLAIN)).collect::<Vec<_>>());
    let name = IndexKey { space: Space::Keys, key: &keys[0], hash: hash_of(Space::Keys, &keys[0]) };
    let before = store.index.resolver([name.hash].into_iter(), 1).previous(&name).expect("it was written");
    let reader = store.index.reader();
    let first = KeyRevision::first(Sequence(1));
    assert_eq!(store.index.revision(&name, &before, &reader), first);

    let inputs = store.log.oldest(1, 1);
    compaction::compact(&store.log, &store.index, &inputs, &mut |_| ());
    for &slot in inputs.iter() {
        store.log.remove(slot);
    }
    assert_eq!(
        store.log.at(before.version.address).map(|stored| stored.bytes),
        None,
        "it is gone from there"
    );
    // With the old log reader, and with one that knows the new segment.
    assert_eq!(store.index.revision(&name, &before, &reader), first);
    assert_eq!(store.index.revision(&name, &before, &store.index.reader()), first);
}

#[test]
fn f11_a_relocation_moves_only_the_version_at_its_address() {
    let mut store = Store::default();
    let hash = hash_of(Space::Keys, b"k");
    let [first] = store.write(&[keyed(b"k", PLAIN)])[..] else { panic!("one entry, one version") };
    let [second] = store.write(&[keyed(b"k", PLAIN)])[..] else { panic!("one entry, one version") };
    let [old, new] = [first, second].map(|version| move_it(&store, version));
    let at = |sequence| store.index.get(b"k", hash, store.view(sequence, 0));
    assert_eq!([at(1), at(2)], [old, new]);
    assert!(old.is_some() && new.is_some());
    let refused = |from: Address| !store.index.relocate_one(from, first.address);
    assert!(refused(second.address), "it has moved already");
    assert_eq!([at(1), at(2)], [old, new]);
    assert_eq!(store.collect(2, 0), [1]);
    assert!(refused(old.unwrap().address), "collected meanwhile");
}

/// A compaction copies the versions that the index holds when it looks. A version may be overwritten and
/// collected before the compaction ends. The index never reports its copy as dropped, so the copy must not be
/// counted.
#[test]
fn f11_a_version_that_is_dropped_while_it_is_copied_is_not_relocated() {
    let mut store = Store::default();
    let keys: Vec<_> = (0..20).map(key).collect();
    store.write(&keys.iter().map(|key| keyed(key, PLAIN)).collect::<Vec<_>>());
    let inputs = store.log.oldest(2, 1);
    assert_eq!(inputs.len(), 2);
    let moved = compaction::copy_held(&store.log, &store.index, &inputs);
    assert_eq!(moved.len(), 16);
    store.write(&[
        keyed(&keys[0], PLAIN),
        keyed(&keys[1], DELETE),
        keyed(&keys[2], PLAIN),
        keyed(&keys[3], DELETE),
    ]);
    assert_eq!(store.collect(2, 0), [1, 2, 3, 4, 22, 24]);
    let wanted = compaction::relocate(&store.index, moved);
    let mut wanted: Vec<u64> = wanted.iter().map(|moved| moved.to.bytes).collect();
    wanted.sort_unstable();
    assert_eq!(wanted, (5..=16).collect::<Vec<_>>());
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
    let mut moved: Vec<Version> = Vec::new();
    for version in versions {
        let once = move_it(&store, version).expect("a snapshot holds it");
        moved.push(move_it(&store, once).expect("a snapshot holds it"));
    }
    let mut dropped = Vec::new();
    store.index.collect(store.view(2, 0), &mut |version| dropped.push((version.bytes, version.address)));
    dropped.sort_unstable();
    assert_eq!(dropped, [0, 1, 3].map(|at| (moved[at].bytes, moved[at].address)));
}
