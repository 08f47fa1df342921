//! Tests of the evaluation: its limit on reads, and its race with compaction.

use super::Evaluation;
use crate::format::entry::Subject;
use crate::format::keyspace::key_hash;
use crate::options::{Options, Retention};

#[test]
fn a_limit_on_reads_stops_every_operation_that_would_read_a_long_value() {
    let store = crate::Store::in_memory().unwrap();
    store.put("long", vec![b'0'; 2_000]).unwrap();
    store.put("short", "0").unwrap();
    // Each operation reads the stored value. The limit of 1,000 bytes lies between the two lengths.
    let operations: [fn(&mut crate::Batch, &str); 4] = [
        |batch, key| _ = batch.rename(key, "other"),
        |batch, key| _ = batch.set_expiry(key, std::time::Duration::from_secs(1)),
        |batch, key| _ = batch.increment(key, 1),
        |batch, key| _ = batch.delete(key).with_previous(),
    ];
    for (number, operation) in operations.into_iter().enumerate() {
        for (key, is_long) in [("long", true), ("short", false)] {
            let mut batch = crate::Batch::new();
            operation(&mut batch, key);
            let mut evaluation =
                Evaluation::new(&store.locked().state, store.now(), store.sequence(), [&batch].into_iter());
            evaluation.limit_reads(1_000);
            let has_failed = evaluation.plan(&batch, &mut super::Plan::default()).is_err();
            assert_eq!([has_failed, evaluation.exceeds_read_limit()], [is_long; 2], "{number}, {key}");
        }
    }
}

/// A condition finds the entry of its key. Then compaction moves the entry and removes the segment. The
/// condition must still read the value, and not report a damaged store.
#[test]
fn f11_an_entry_that_compaction_moves_is_found_where_it_went() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().retention(Retention::Commits(0)).auto_compact(false);
    let store = options.open(dir.path().join("store")).unwrap();
    store.put("key", "41").unwrap();
    let state = &store.locked().state;
    let evaluation =
        Evaluation::new(state, store.now(), store.sequence(), std::iter::empty::<&crate::Batch>());
    let found = evaluation.find(Subject::Key(b"key"), key_hash(b"key")).unwrap();
    assert_eq!(store.compact().unwrap().entries, 1);
    assert!(evaluation.value_is(b"key", &found, b"41").unwrap());
    assert_eq!(evaluation.with_bytes(b"key", &found, <[u8]>::to_vec).unwrap(), b"41");
    evaluation.value_to_move(b"key", &found.at).unwrap();
}
