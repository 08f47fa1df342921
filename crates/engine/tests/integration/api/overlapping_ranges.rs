//! Many range deletes that overlap, within one batch and across commits.

use std::collections::BTreeSet;

use pentad_engine::{BATCH_OPERATIONS_MAX, Batch, Options, Retention, Snapshot, Store};
use pentad_testkit::Random;

const KEYS: u8 = 40;

/// Commits random puts, deletes and range deletes, and applies them to `model`.
fn commit_random_batch(store: &Store, model: &mut BTreeSet<u8>, random: &mut Random) {
    let mut batch = Batch::new();
    let mut deleted = 0;
    for _ in 0..random.below(30) {
        let key = u8::try_from(random.below(KEYS.into())).unwrap();
        let end = key + random.pick(&[0, 1, 3, 12]);
        match random.below(20) {
            0 => {
                batch.delete_range([end]..);
                deleted += model.split_off(&end).len();
            }
            1..5 => {
                batch.delete_range([key]..[end]);
                deleted += model.extract_if(key..end, |_| true).count();
            }
            5 => {
                batch.delete([key]);
                deleted += usize::from(model.remove(&key));
            }
            _ => {
                batch.put([key], "value");
                model.insert(key);
            }
        }
    }
    assert_eq!(store.commit(batch).unwrap().deleted, deleted as u64);
    assert_eq!(store.len(), model.len() as u64);
}

fn check(snapshot: &Snapshot, model: &BTreeSet<u8>) {
    for key in 0..KEYS {
        assert_eq!(snapshot.get([key]).unwrap().is_some(), model.contains(&key), "key {key}");
        let expected = Vec::from_iter(model.range(key..=key + 2).copied());
        let range = || snapshot.range([key]..=[key + 2]);
        assert_eq!(Vec::from_iter(range().map(|row| row.unwrap().0[0])), expected);
        assert_eq!(Vec::from_iter(range().keys().map(|key| key.unwrap()[0])), expected);
    }
}

#[test]
fn f16_overlapping_range_deletes_agree_with_a_set() {
    for tombstone_keys in [1, 3, 1000] {
        let mut random = Random::new(tombstone_keys as u64);
        let options = Options::new().range_tombstone_keys(tombstone_keys).retention(Retention::Commits(0));
        let store = options.open_in_memory().unwrap();
        let keyspaces = [store.clone(), store.namespace("other").unwrap()];
        let mut models = [BTreeSet::new(), BTreeSet::new()];
        let mut states = Vec::new();
        for _ in 0..100 {
            let at = random.index(2);
            commit_random_batch(&keyspaces[at], &mut models[at], &mut random);
            states.push((keyspaces[at].snapshot().unwrap(), models[at].clone()));
        }
        for (snapshot, model) in states {
            // It sweeps the tombstones that the remaining snapshots include.
            if random.percent(5) {
                store.compact().unwrap();
            }
            check(&snapshot, &model);
        }
        assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
    }
}

/// The scan of a range stopped at the limit of the commit, but counted keys that the batch had deleted already. So
/// the commit fitted after all, and the last keys of the range stayed.
#[test]
fn f44_a_range_with_more_keys_than_fit_is_deleted_if_some_are_gone() {
    let store = Store::in_memory().unwrap();
    for key in ["a1", "a2", "a3"] {
        store.put(key, "").unwrap();
    }
    let mut batch = Batch::new();
    batch.limit_operations().delete("a1").delete("a2");
    for _ in 3..BATCH_OPERATIONS_MAX {
        batch.put("filler", "");
    }
    batch.delete_prefix("a");
    assert_eq!(store.commit(batch).unwrap().deleted, 3);
}

/// A batch whose nested ranges delete 30 keys, and whose limit leaves `room` for so many more entries.
fn nested_ranges_in_a_full_batch(room: usize) -> (Store, Batch) {
    let store = Options::new().range_tombstone_keys(11).open_in_memory().unwrap();
    for key in 0..30_u8 {
        store.put([key], "").unwrap();
    }
    let mut batch = Batch::new();
    batch.limit_operations();
    for _ in room..BATCH_OPERATIONS_MAX {
        batch.put("filler", "");
    }
    for end in [10_u8, 20, 30] {
        batch.delete_range([0]..[end]);
    }
    (store, batch)
}

/// Each range had too few new keys for a tombstone, so a batch that version 0.1.2 accepts was refused.
#[test]
fn f44_nested_ranges_take_a_tombstone_when_their_keys_do_not_fit() {
    for room in [15, 25] {
        let (store, batch) = nested_ranges_in_a_full_batch(room);
        assert_eq!(store.commit(batch).unwrap().deleted, 30);
        assert_eq!(store.len(), 1);
    }
}

/// Version 0.1.2 stops early in the fuller batch. Replicas must agree even in that.
#[test]
fn f44_a_replica_beside_version_0_1_2_deletes_the_same_keys_of_nested_ranges() {
    for (room, deleted_by_0_1_2) in [(15, 10), (25, 30)] {
        let (store, mut batch) = nested_ranges_in_a_full_batch(room);
        batch.count_as_older_replica();
        assert_eq!(store.commit(batch).unwrap().deleted, deleted_by_0_1_2);
    }
}
