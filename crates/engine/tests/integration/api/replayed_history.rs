//! Reads of retained commits that the index no longer has, after an open or a large delete.

use std::io::Write as _;
use std::time::Duration;

use pentad_engine::{Batch, Durability, ErrorKind, Options, Retention, Sequence, Snapshot, Store};

fn options() -> Options {
    Options::new().durability(Durability::Os).checkpoint_bytes(0)
}

fn text(view: &Snapshot, key: &str) -> Option<String> {
    view.get(key).unwrap().map(|value| String::from_utf8(value.to_vec()).unwrap())
}

/// An open from a checkpoint began an empty history, so `at` worked in a small store and failed in a larger one.
#[test]
fn f37_a_retained_commit_is_readable_after_an_open() {
    for rows in [100, 60_000] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let mut batch = Batch::new();
        (0..rows).for_each(|number| _ = batch.put(format!("row:{number:08}"), "filler"));
        store.commit(batch).unwrap();
        let saved = store.put("height", "1").unwrap().sequence.unwrap();
        store.put("height", "2").unwrap();
        store.close().unwrap();

        let store = Store::open(dir.path()).unwrap();
        assert!(store.oldest_view() <= Sequence(1));
        let then = store.at(saved).unwrap();
        assert_eq!((text(&then, "height").as_deref(), then.len().unwrap()), (Some("1"), rows + 1));
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs a reader beside a writer")]
fn f37_every_kind_of_handle_replays_namespaces_ranges_and_deadlines() {
    let dir = tempfile::tempdir().unwrap();
    let options = options().range_tombstone_keys(1);
    let store = options.open(dir.path()).unwrap();
    store.namespace("orders").unwrap().put("17", "tea").unwrap();
    let saved = store.put_expiring("session", "open", Duration::from_secs(3600)).unwrap().sequence.unwrap();
    let deadline = store.entry_info("session").unwrap().unwrap().deadline;
    store.delete_prefix("").unwrap();
    store.drop_namespace("orders").unwrap();
    store.close().unwrap();
    let check = |store: &Store| {
        assert!(store.oldest_readable().is_none_or(|oldest| oldest > saved), "the index lacks the commit");
        let then = store.at(saved).unwrap();
        assert_eq!(then.entry_info("session").unwrap().unwrap().deadline, deadline);
        assert_eq!(text(&then.in_namespace("orders").unwrap().unwrap(), "17").as_deref(), Some("tea"));
        assert_eq!(text(&store.at(saved.next()).unwrap(), "session"), None);
    };
    check(&options.open_read_only(dir.path()).unwrap());
    let store = options.open(dir.path()).unwrap();
    store.put("later", "").unwrap();
    std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| check(&store)))));
    check(&options.open_read_only(dir.path()).unwrap());
    store.close().unwrap();
    let members = [(); 2].map(|()| options.clone().shared(true).open(dir.path()).unwrap());
    members.iter().for_each(check);
    members[1].put("last", "").unwrap();
}

#[test]
fn f37_a_replayed_view_outlives_a_compaction_and_ends_with_its_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().stream_files_above(0).open(dir.path()).unwrap();
    let mut stream = store.stream().unwrap();
    stream.write_all(b"a stream").unwrap();
    let saved = store.put("long", stream.finish().unwrap()).unwrap().sequence.unwrap();
    store.delete("long").unwrap();
    store.put("other", "").unwrap();
    store.close().unwrap();
    let store = options().open(dir.path()).unwrap();
    let then = store.at(saved).unwrap();
    store.prune(Sequence(u64::MAX)).unwrap();
    assert_eq!(store.at(saved).unwrap_err().kind(), ErrorKind::NotRetained);
    store.compact().unwrap();
    assert_eq!(text(&then, "long").as_deref(), Some("a stream"));
    store.close().unwrap();
    assert_eq!(then.get("long").unwrap_err().kind(), ErrorKind::Closed);
}

/// The replay must not answer from a log that has lost the older versions.
#[test]
fn f37_a_compaction_ends_the_replay_with_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let options = options().segment_bytes(4096).auto_compact(false).retention(Retention::Commits(3));
    let store = options.open(dir.path()).unwrap();
    store.put("old", "value").unwrap();
    (0..10).for_each(|_| drop(store.put("filler", vec![0; 3000]).unwrap()));
    let saved = store.sequence();
    store.delete("old").unwrap();
    store.close().unwrap();
    let store = options.open(dir.path()).unwrap();
    assert_eq!(text(&store.at(saved).unwrap(), "old").as_deref(), Some("value"));
    store.compact().unwrap();
    assert!(store.oldest_batch() <= Some(saved) && store.oldest_view() > saved);
    assert_eq!(store.at(saved).unwrap_err().kind(), ErrorKind::NotRetained);
}

/// The history gave up a delete of more than 64 MiB at once, and the next compaction dropped the entries.
#[test]
fn f37_a_large_delete_stays_readable_with_the_default_settings() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().durability(Durability::Os).segment_bytes(4 << 20);
    let store = options.open(dir.path()).unwrap();
    (0..80_u8).for_each(|key| drop(store.put([key], vec![key; 1 << 20]).unwrap()));
    let saved = store.sequence();
    store.delete_prefix("").unwrap();
    store.put("later", "").unwrap();
    // The close of a short run compacts, and so does the background task of an idle store.
    store.close().unwrap();
    let store = options.open(dir.path()).unwrap();
    assert!(store.oldest_batch() > Some(Sequence(8)), "whole segments have left the batch log");
    // One round of that task.
    store.maintain().unwrap();
    let then = store.at(saved).unwrap();
    assert_eq!((then.len().unwrap(), then.get([0]).unwrap().unwrap().len()), (80, 1 << 20));
    drop(then);
    store.prune(Sequence(u64::MAX)).unwrap();
    pentad_testkit::until("the space returns", || store.disk_bytes() < 8 << 20);
}
