//! A store in memory offers everything that a store in a directory does, and leaves no files behind.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use pentad_engine::{Backups, Batch, ErrorKind, Expect, Options, Sequence, Store, WatchFilter};

#[expect(clippy::disallowed_methods, reason = "the test searches the real disk for files of the store")]
/// The names of files that a store may have left in the temporary and the current directory.
fn names_around() -> Vec<String> {
    let dirs = [std::env::temp_dir(), std::env::current_dir().unwrap()];
    let entries = dirs.iter().flat_map(|dir| std::fs::read_dir(dir).unwrap());
    let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(".pentad-") || name.contains("in memory")).collect()
}

#[test]
fn a_store_in_memory_does_what_one_in_a_directory_does() {
    use_stores_in_memory();
    // On Windows the files of other tests have names while they are open.
    pentad_testkit::until("nothing stays behind", || names_around().is_empty());
}

fn use_stores_in_memory() {
    let store = Options::new().segment_bytes(64 << 10).open_in_memory().unwrap();
    let other = Store::in_memory().unwrap();
    for round in 0..20 {
        let mut batch = Batch::new();
        for key in 0..100 {
            batch.put(format!("k{key:02}"), format!("{round:0100}"));
        }
        store.commit(batch).unwrap();
    }
    assert_eq!((store.len(), store.sequence(), other.len()), (100, Sequence(20), 0));

    let before = store.snapshot().unwrap();
    store.delete_prefix("k0").unwrap();
    assert_eq!((before.iter().count(), store.iter().count()), (100, 90));
    drop(before);

    let mut stream = store.stream().unwrap();
    stream.write_all(&[7; 300_000]).unwrap();
    store.put("long", stream.finish().unwrap()).unwrap();
    let mut read = Vec::new();
    store.reader("long").unwrap().unwrap().read_to_end(&mut read).unwrap();
    assert_eq!(read, [7; 300_000]);

    store.prune(Sequence(20)).unwrap();
    store.compact().unwrap();
    store.checkpoint().unwrap();
    let report = store.verify(&mut |_| ()).unwrap();
    assert!(report.damage.is_empty(), "{report:?}");
    assert_eq!(store.get("k42").unwrap().unwrap(), format!("{:0100}", 19));

    store.namespace("n").unwrap().put("k", "v").unwrap();
    let mut watch = store.watch(WatchFilter::All, store.sequence().next()).unwrap();
    store.put("seen", "1").unwrap();
    assert!(watch.next_timeout(Duration::from_secs(60)).unwrap().is_some());

    let value = store.get("k42").unwrap().unwrap();
    store.close().unwrap();
    assert_eq!(store.get("k42").unwrap_err().kind(), ErrorKind::Closed);
    drop(store);
    assert_eq!(value.len(), 100, "a value outlives its store here too");
}

/// The retention and the segments of a disk kept 150 MiB for this one key.
#[test]
fn f47_an_overwritten_key_takes_a_few_mebibytes() {
    let store = Store::in_memory().unwrap();
    let bytes = || store.stats().disk_bytes;
    for round in 0..10 {
        for _ in 0..300 {
            store.put("k", vec![round; 10_000]).unwrap();
        }
        pentad_testkit::until("the garbage is gone", || bytes() < 6 << 20);
    }
    assert_eq!(store.get("k").unwrap().unwrap()[..], [9; 10_000]);
}

/// Each segment takes a file descriptor, so they must not stay as short as in a small store.
#[test]
fn the_segments_of_a_store_in_memory_grow_with_it() {
    let store = Store::in_memory().unwrap();
    for step in [1, 2, 3] {
        for key in (0..1_000).step_by(step) {
            store.put(format!("{key}"), vec![1; 100_000]).unwrap();
        }
        store.maintain().unwrap();
        let segments = store.stats().segments;
        assert!(segments <= 30, "{segments} segments for 100 MB");
    }
}

#[test]
fn a_backup_of_a_store_in_memory_is_on_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (backups, copy) = (dir.path().join("backups"), dir.path().join("copy"));
    let store = Store::in_memory().unwrap();
    for value in ["1", "2"] {
        store.put("k", value).unwrap();
        store.backup(&backups, &mut |_| ()).unwrap();
    }
    drop(store);
    Backups::open(&backups).unwrap().restore(None, &copy, &mut |_| ()).unwrap();
    assert_eq!(Store::open(&copy).unwrap().get("k").unwrap().unwrap(), "2");
}

#[test]
fn a_handle_for_reading_sees_everything_and_changes_nothing() {
    let store = Store::in_memory().unwrap();
    let reader = store.read_only_handle();
    store.namespace("n").unwrap().put("k", "v").unwrap();
    let namespace = reader.find_namespace("n").unwrap().unwrap();
    assert_eq!(namespace.get("k").unwrap().unwrap(), "v");
    let mut batch = Batch::new();
    batch.when("k", Expect::Present).put("k", "x");
    let refused = [
        reader.put("k", "x").map(drop),
        namespace.put("k", "x").map(drop),
        namespace.own_keyspace().commit(batch.clone()).map(drop),
        reader.commit_all(vec![batch]).map(drop),
        reader.namespace("new").map(drop),
        reader.drop_namespace("n").map(drop),
        reader.transaction().unwrap().commit().map(drop),
        reader.stream().map(drop),
        reader.prune(Sequence(1)).map(drop),
        reader.set_retention(pentad_engine::Retention::Commits(1)).map(drop),
        reader.close(),
    ];
    for refused in refused {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::ReadOnly);
    }
    assert!(reader.is_read_only() && namespace.is_read_only() && !store.is_read_only());
    assert_eq!((store.sequence(), reader.sequence()), (Sequence(1), Sequence(1)));
}
