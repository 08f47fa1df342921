//! F27: the directory of an open store is moved, replaced or removed, or another user writes to it.
//!
//! An open store once wrote by path. After `mv data data.old; mv rebuilt data`, its close replaced the catalog
//! of the other store, and acknowledged writes went into segments that no catalog listed.
#![expect(clippy::disallowed_methods, reason = "the tests act as an administrator")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use pentad_engine::env::Disk;
use pentad_engine::env::sim::{Fault, Op};
use pentad_engine::replica::RecordLogOptions;
use pentad_engine::{Backups, Durability, ErrorKind, Options, Retention, Store, verify};
use pentad_testkit::read_tree;

use crate::harness::world::World;

fn small() -> Options {
    Options::new().segment_bytes(4096).checkpoint_bytes(0).retention(Retention::Commits(1))
}

fn fill(store: &Store, prefix: &str) {
    for number in 0..40 {
        store.put(format!("{prefix}{number}"), vec![b'v'; 500]).unwrap();
    }
}

fn paths<const N: usize>(root: &tempfile::TempDir, names: [&str; N]) -> [PathBuf; N] {
    names.map(|name| root.path().join(name))
}

/// Moves `path` to `old`, and `new` into its place. Returns the files of the newcomer.
fn swap(path: &Path, old: &Path, new: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    fs::rename(path, old).unwrap();
    fs::rename(new, path).unwrap();
    read_tree(path)
}

#[test]
#[cfg_attr(windows, ignore = "needs directories that move and vanish while they are open")]
fn f27_a_moved_store_goes_on_in_its_own_directory_and_spares_its_successor() {
    let root = tempfile::tempdir().unwrap();
    let [data, old, rebuilt, backups, restored] = paths(&root, ["data", "old", "new", "backups", "restored"]);
    fill(&small().open(&rebuilt).unwrap(), "rebuilt");
    let store = small().open(&data).unwrap();
    fill(&store, "before");
    let successor = swap(&data, &old, &rebuilt);

    fill(&store, "after");
    let mut stream = store.stream().unwrap();
    stream.write_all(&[b's'; 100_000]).unwrap();
    store.put("stream", stream.finish().unwrap()).unwrap();
    assert!(store.compact().unwrap().segments_before > 0);
    assert_eq!(store.get("stream").unwrap().unwrap().len(), 100_000);
    assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
    store.backup(&backups, &mut |_| ()).unwrap();
    store.close().unwrap();

    assert!(read_tree(&data) == successor, "the successor was changed");
    Backups::open(&backups).unwrap().restore(None, &restored, &mut |_| ()).unwrap();
    for dir in [old, restored] {
        assert_eq!(verify(&dir, &small(), &mut |_| ()).unwrap().damage, []);
        assert_eq!(small().open(&dir).unwrap().len(), 81, "{}", dir.display());
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs directories that move and vanish while they are open")]
fn f27_a_removed_store_refuses_commits_and_spares_a_new_one_at_its_path() {
    for durability in [Durability::Disk, Durability::Os] {
        let root = tempfile::tempdir().unwrap();
        let [data] = paths(&root, ["data"]);
        let store = Options::new().durability(durability).open(&data).unwrap();
        store.put("first", "1").unwrap();
        fs::remove_dir_all(&data).unwrap();
        fill(&small().open(&data).unwrap(), "new");
        let successor = read_tree(&data);

        // Without a sync, only the maintenance notices the removal.
        let lost = store.put("lost", "2").map(drop);
        let error = if durability == Durability::Os { lost.and_then(|()| store.maintain()) } else { lost };
        let error = error.unwrap_err().to_string();
        assert!(error.contains("was removed while it was open"), "{error}");
        assert_eq!(store.put("later", "3").unwrap_err().kind(), ErrorKind::Poisoned);
        store.close().unwrap_err();
        assert!(read_tree(&data) == successor, "the new store was changed");
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs directories that move and vanish while they are open")]
fn f27_a_moved_record_log_goes_on_in_its_own_directory() {
    let root = tempfile::tempdir().unwrap();
    let [data, old, other] = paths(&root, ["data", "old", "other"]);
    let options = RecordLogOptions::new().segment_bytes(4096);
    options.open(&other).unwrap().close().unwrap();
    let log = options.open(&data).unwrap();
    let successor = swap(&data, &old, &other);
    for number in 0..40 {
        let (done, durable) = std::sync::mpsc::channel();
        log.append(number, vec![vec![b'r'; 500].into()], move |result| done.send(result).unwrap()).unwrap();
        durable.recv().unwrap().unwrap();
    }
    log.close().unwrap();
    assert!(read_tree(&data) == successor, "the successor was changed");
    assert_eq!(options.open(&old).unwrap().read(0..40, u64::MAX).unwrap().len(), 40);
}

#[test]
#[cfg_attr(windows, ignore = "needs directories that move and vanish while they are open")]
fn f27_moved_backups_are_read_and_removed_in_their_own_directory() {
    let root = tempfile::tempdir().unwrap();
    let [backups, old, other, restored] = paths(&root, ["backups", "old", "other", "restored"]);
    for (to, key) in [(&backups, "ours"), (&other, "theirs")] {
        let store = Store::in_memory().unwrap();
        for _ in 0..2 {
            store.put(key, "1").unwrap();
            store.backup(to, &mut |_| ()).unwrap();
        }
    }
    let ours = Backups::open(&backups).unwrap();
    let successor = swap(&backups, &old, &other);
    assert_eq!(ours.keep_newest(1).unwrap(), 1);
    ours.restore(None, &restored, &mut |_| ()).unwrap();
    assert!(read_tree(&backups) == successor, "the other backups were changed");
    assert!(Store::open(&restored).unwrap().contains_key("ours").unwrap());
}

/// The root of an ext4 volume has `lost+found`, so no store could be created there.
#[test]
fn f05_entries_that_systems_leave_in_empty_directories_prevent_no_store_and_no_backup() {
    let root = tempfile::tempdir().unwrap();
    let [data, backups] = paths(&root, ["data", "backups"]);
    for dir in [&data, &backups] {
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        fs::write(dir.join(".DS_Store"), "view").unwrap();
        fs::write(dir.join(".gitkeep"), "").unwrap();
    }
    let store = small().open(&data).unwrap();
    fill(&store, "key");
    store.backup(&backups, &mut |_| ()).unwrap();
    store.close().unwrap();
    assert_eq!(small().open(&data).unwrap().len(), 40);
    for dir in [&data, &backups] {
        assert!(dir.join("lost+found").is_dir() && fs::read(dir.join(".DS_Store")).unwrap() == b"view");
    }
}

/// A missing lock file counted as damage, and the advice to create it let a second writer in.
#[test]
#[cfg_attr(windows, ignore = "needs directories that move and vanish while they are open")]
fn f06_a_store_without_its_lock_file_opens_and_still_has_one_writer() {
    let root = tempfile::tempdir().unwrap();
    let [data, lock] = paths(&root, ["data", "data/lock"]);
    let writer = Store::open(&data).unwrap();
    writer.put("key", "value").unwrap();
    fs::remove_file(&lock).unwrap();
    assert_eq!(Store::open(&data).unwrap_err().kind(), ErrorKind::Locked);
    writer.close().unwrap();

    let reader = Store::open_read_only(&data).unwrap();
    assert_eq!(verify(&data, &Options::new(), &mut |_| ()).unwrap().damage, []);
    assert!(!lock.exists(), "readers create nothing");
    reader.close().unwrap();
    assert!(Store::open(&data).unwrap().contains_key("key").unwrap() && lock.is_file());
}

/// A store or a backup at a mount point of a squashfs or erofs root once failed, because those file systems
/// refuse the sync of a directory with `EINVAL`.
#[test]
fn f27_a_mount_point_needs_no_sync_of_its_read_only_parent() {
    let attempt = |failure: Option<(u64, io::ErrorKind)>| {
        let world = World::new(1);
        for dir in ["/store", "/backups"] {
            world.disk.create_dir(Path::new(dir)).unwrap();
        }
        if let Some((nth, kind)) = failure {
            world.disk.inject(Fault::error(Op::SyncDir, nth, kind));
        }
        let store = world.options_on(&world.disk).open("/store");
        store.and_then(|store| store.backup("/backups", &mut |_| ())).map(|_| world.disk.trace())
    };
    let syncs = attempt(None).unwrap().into_iter().filter(|call| call.op == Op::SyncDir);
    let of_parent = Vec::from_iter((1..).zip(syncs).filter(|(_, call)| call.path == Path::new("/")));
    assert_eq!(of_parent.len(), 2);
    for (nth, _) in of_parent {
        attempt(Some((nth, io::ErrorKind::InvalidInput))).unwrap();
        attempt(Some((nth, io::ErrorKind::ReadOnlyFilesystem))).unwrap();
        attempt(Some((nth, io::ErrorKind::Other))).unwrap_err();
    }
}
