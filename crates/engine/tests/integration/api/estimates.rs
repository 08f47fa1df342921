//! The bytes of an estimate.

use std::io::Write as _;
use std::ops::Range;

use pentad_engine::{Batch, Options, Store};

fn fill(store: &Store, prefix: &str, numbers: Range<u32>, length: usize) {
    let mut batch = Batch::new();
    for number in numbers {
        batch.put(format!("{prefix}{number:05}"), vec![0; length]);
    }
    store.commit(batch).unwrap();
}

/// Asserts that the keys from `start` to before `end` have about these bytes.
#[track_caller]
fn assert_about(store: &Store, start: &str, end: &str, expected: u64) {
    let bytes = store.snapshot().unwrap().estimate(start..end).unwrap().bytes;
    assert!(bytes.abs_diff(expected) <= expected / 5, "{bytes} in place of {expected}");
}

/// A range got the store's average for each key, so a few long values seemed short.
#[test]
fn an_estimate_follows_the_bytes_of_its_own_range() {
    let main = Options::new().open_in_memory().unwrap();
    for store in [main.clone(), main.namespace("other").unwrap()] {
        fill(&store, "a", 0..30_000, 200);
        fill(&store, "b", 0..40, 100_000);
        fill(&store, "c", 0..6_000, 1_000);
        assert_about(&store, "a", "b", 6_500_000);
        assert_about(&store, "b", "c", 4_000_000);
        assert_about(&store, "c", "d", 6_000_000);
        assert_about(&store, "d", "e", 0);
        assert_about(&store, "c", "a", 0);

        // Replaced versions are still in the index.
        let _old = store.snapshot().unwrap();
        fill(&store, "c", 0..6_000, 500);
        assert_about(&store, "c", "d", 3_000_000);
    }
}

#[test]
fn a_stream_counts_only_in_its_range_and_its_namespace() {
    let directory = tempfile::tempdir().unwrap();
    let main = Store::open(directory.path()).unwrap();
    let other = main.namespace("other").unwrap();
    for (store, key, length) in [(&main, "a", 20 << 20), (&other, "b", 30 << 20)] {
        let mut stream = store.stream().unwrap();
        stream.write_all(&vec![1; length]).unwrap();
        store.put(key, stream.finish().unwrap()).unwrap();
    }
    assert_about(&main, "a", "z", 20 << 20);
    assert_about(&main, "b", "z", 0);
    assert_about(&other, "a", "b", 0);
    assert_about(&other, "a", "z", 30 << 20);
}

#[test]
fn the_entry_behind_a_deleted_range_counts_once() {
    let store = Options::new().range_tombstone_keys(1).open_in_memory().unwrap();
    let mut batch = Batch::new();
    for number in 0..30_000 {
        batch.put(format!("{number:05}"), vec![0; if number == 25_000 { 20_000 } else { 100 }]);
    }
    store.commit(batch).unwrap();
    store.delete_range(.."25000").unwrap();
    let bytes = store.snapshot().unwrap().estimate::<&str>(..).unwrap().bytes;
    assert!((500_000..1_000_000).contains(&bytes), "{bytes}");
}
