//! F12: readers that still exist when the store is closed, or when the file that they read is removed.

use std::io::{Read as _, Write as _};

use pentad_engine::{ErrorKind, Options, Retention, Sequence, Store, Value};

use crate::harness::world::{STORE, World};

fn filled(store: &Store) {
    for number in 0..10 {
        store.put(format!("{number}"), format!("{number}").repeat(1000)).unwrap();
    }
    let mut stream = store.stream().unwrap();
    stream.write_all(&[b's'; 200_000]).unwrap();
    store.put("streamed", stream.finish().unwrap()).unwrap();
}

#[test]
fn f12_over_close_values_stay_and_every_view_says_closed() {
    let world = World::new(1);
    let store = world.options_on(&world.disk).open(STORE).unwrap();
    filled(&store);
    let value = store.get("3").unwrap().unwrap();
    let streamed = store.get("streamed").unwrap().unwrap();
    let mut reader = store.reader("streamed").unwrap().unwrap();
    let mut first = [0; 100];
    reader.read_exact(&mut first).unwrap();
    let snapshot = store.snapshot().unwrap();
    let mut range = store.range::<&[u8]>(..);
    range.next().unwrap().unwrap();
    let mut commits = store.commits(Sequence(1)).unwrap();
    commits.next().unwrap().unwrap();
    let record = store.commits(Sequence(1)).unwrap().next().unwrap().unwrap();
    store.close().unwrap();

    assert_eq!(snapshot.get("3").unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(range.next().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(commits.next().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(store.snapshot().unwrap_err().kind(), ErrorKind::Closed);

    // Another handle continues with the store and drops everything that is held here.
    let other =
        world.options_on(&world.disk).create(false).retention(Retention::Commits(1)).open(STORE).unwrap();
    for number in 0..10 {
        other.put(format!("{number}"), vec![0; 1000]).unwrap();
    }
    other.delete("streamed").unwrap();
    other.prune(other.sequence().next()).unwrap();
    assert!(other.compact().unwrap().segments_before > 0);
    assert_eq!(&*value, "3".repeat(1000).as_bytes());
    assert!(streamed.len() == 200_000 && streamed.iter().all(|byte| *byte == b's'));
    assert!(record.changes.iter().all(|(_, value)| value.as_deref() == Some("0".repeat(1000).as_bytes())));
    let mut rest = Vec::new();
    reader.read_to_end(&mut rest).unwrap();
    assert!(rest.len() == 199_900 && rest.iter().all(|byte| *byte == b's'), "a reader half-way goes on");
}

/// How many maps of removed files under `dir` this process has.
#[expect(clippy::disallowed_methods, reason = "the maps of this process are no file of the store's")]
fn maps_of_removed_files(dir: &std::path::Path) -> usize {
    let maps = String::from_utf8(std::fs::read("/proc/self/maps").unwrap()).unwrap();
    let dir = dir.to_string_lossy();
    maps.lines().filter(|line| line.contains(&*dir) && line.ends_with("(deleted)")).count()
}

/// The system frees the space of a file with its last map, which only the system's own list of maps shows.
#[test]
fn f12_the_file_under_a_value_goes_with_the_last_handle_of_it() {
    pentad_testkit::needs_linux!("/proc");
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().canonicalize().unwrap().join("store");
    let options = Options::new().segment_bytes(4096).retention(Retention::Commits(1)).auto_compact(false);
    let store = options.open(&dir).unwrap();
    filled(&store);
    let hold = |key: &str| -> Value { store.get(key).unwrap().unwrap() };
    for key in ["3", "streamed"] {
        let value = hold(key);
        let copy = value.clone();
        store.delete(key).unwrap();
        store.prune(store.sequence().next()).unwrap();
        store.compact().unwrap();
        assert_eq!(maps_of_removed_files(&dir), 1, "{key}: the file is gone, and its bytes are held");
        drop(value);
        assert_eq!(maps_of_removed_files(&dir), 1, "{key}: a copy holds them as well");
        assert!(copy.iter().all(|byte| *byte == copy[0]));
        drop(copy);
        assert_eq!(maps_of_removed_files(&dir), 0, "{key}: nobody holds them");
    }
    store.close().unwrap();
}

/// A closed store kept its segments and its checkpoint mapped as long as a handle existed. So their removal
/// freed no space.
#[test]
fn f12_a_closed_store_keeps_no_file_mapped_after_its_last_view() {
    pentad_testkit::needs_linux!("/proc");
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().canonicalize().unwrap().join("store");
    let options = Options::new().segment_bytes(4096).checkpoint_bytes(0);
    let first = options.open(&dir).unwrap();
    filled(&first);
    let mut batch = pentad_engine::Batch::new();
    batch.put_expiring("expiring", "v", pentad_engine::Expiry::After(std::time::Duration::from_secs(3600)));
    first.commit(batch).unwrap();
    first.close().unwrap();
    let second = options.open(&dir).unwrap();
    let (snapshot, before) = (second.snapshot().unwrap(), second.stats());
    assert!(before.checkpoint_bytes > 0);
    second.close().unwrap();
    std::fs::remove_dir_all(&dir).unwrap();

    assert!(maps_of_removed_files(&dir) > 0, "a read of the snapshot could be under way");
    drop(snapshot);
    assert_eq!(maps_of_removed_files(&dir), 0);
    let after = second.stats();
    assert_eq!((after.keys, after.segments, after.live_bytes), (12, before.segments, before.live_bytes));
}

#[test]
fn f12_a_read_beside_a_close_finds_its_key_or_says_closed() {
    let root = tempfile::tempdir().unwrap();
    let options = Options::new().checkpoint_bytes(0);
    filled(&options.open(root.path()).unwrap());
    for _ in 0..50 {
        let store = options.open_read_only(root.path()).unwrap();
        let reads: [&(dyn Fn() -> pentad_engine::Result<bool> + Sync); 4] = [
            &|| Ok(store.get("3")?.is_some()),
            &|| store.contains_key("4"),
            &|| Ok(store.entry_info("5")?.is_some()),
            &|| Ok(store.prefix("").collect::<Result<Vec<_>, _>>()?.len() == 11),
        ];
        std::thread::scope(|scope| {
            for read in reads {
                scope.spawn(move || {
                    let end = std::iter::repeat_with(read).find(|found| !matches!(found, Ok(true)));
                    assert_eq!(end.unwrap().unwrap_err().kind(), ErrorKind::Closed);
                });
            }
            store.close().unwrap();
        });
    }
}
