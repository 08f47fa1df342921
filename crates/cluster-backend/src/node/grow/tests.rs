//! Kills, power cuts and errors while a store becomes a node.
//!
//! The tests run `grow` on a simulated disk. The store has one counter, whose value shows that the node has
//! every write of the store.

use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimDisk;
use pentad_engine::{ErrorKind, Options, Store};
use tempfile::TempDir;

use super::{DataDirectory, DiskPath, first_store, grow};
use crate::raft::{GroupDirectory, StoppedGroup};

/// The value of the counter in the store before it grows.
const COUNT: i64 = 7;

thread_local! {
    /// A group asks the real file system for its size, so its path must exist there too.
    static REAL_DIR: TempDir = {
        let dir = TempDir::new().unwrap();
        std::fs::create_dir_all(dir.path().join("groups/0")).unwrap();
        dir
    };
}

/// The directory of the store, and later of the node, on `disk`.
fn dir_on(disk: &SimDisk) -> DiskPath {
    REAL_DIR.with(|dir| DiskPath::on(Arc::new(disk.clone()), dir.path()))
}

/// Opens a plain store without background threads.
fn open(dir: &DiskPath) -> pentad_engine::Result<Store> {
    Options::new().environment(Environment { background: false, ..dir.environment() }).open(dir)
}

/// A disk with hard links and a closed store.
fn disk_with_store() -> SimDisk {
    // An image holds only files, so an empty `.keep` creates the directory.
    let keep_file = REAL_DIR.with(|dir| dir.path().join(".keep"));
    let seed = 1;
    let disk = SimDisk::from_image(seed, &[(keep_file, vec![])].into());
    disk.set_linking(true);
    disk.set_capacity(Some(64 << 20));
    open(&dir_on(&disk)).unwrap().increment("count", COUNT).unwrap();
    disk
}

/// Checks that the disk has a whole store or a whole node, and grows a store. Returns whether it had the
/// store.
fn check_and_finish(disk: &SimDisk) -> bool {
    let dir = dir_on(disk);

    // A store takes a further write, does not open as a node, and can grow. Anything else is no store at all.
    let increment = open(&dir).and_then(|store| store.increment("count", 1));
    let was_store = increment.is_ok();
    if let Err(error) = &increment {
        assert_eq!(error.kind(), ErrorKind::NotAStore, "{error}");
    } else {
        assert!(DataDirectory::open_at(&dir).is_err());
        assert!(grow(&dir).unwrap());
    }

    // In both cases the directory opens as a node without leftovers. Its only voter has the id 2, the lowest
    // id of a node that was built around a store.
    let node = DataDirectory::open_at(&dir).unwrap();
    assert_eq!(dir.names().unwrap(), [".keep", "groups", "lock", "node"]);
    let group = StoppedGroup::open(&GroupDirectory::open(node.group(), None).unwrap()).unwrap();
    assert_eq!(group.membership().voters[0].ids, [2]);

    // The node has every write. An increment by 0 reads the counter.
    let count = open(&first_store(&dir)).unwrap().increment("count", 0).unwrap();
    assert_eq!(count, COUNT + i64::from(was_store));
    was_store
}

#[test]
fn a_kill_or_a_power_cut_at_any_step_leaves_the_store_or_the_node() {
    // For each interruption, whether it left the store.
    let mut left_store = Vec::new();
    // Turn the disk off one operation later each time, until `grow` gets through.
    for step in 0.. {
        let disk = disk_with_store();
        disk.fail_after(disk.operations() + step);
        if grow(&dir_on(&disk)).is_ok() {
            let sector_bytes = 512;
            let only_synced_data = disk.crash_exact(sector_bytes, &mut |_| false);
            assert!(!check_and_finish(&only_synced_data), "the node is durable");
            break;
        }
        let after_power_cut = disk.crash(step);
        let after_kill = disk.kill();
        left_store.push(check_and_finish(&after_power_cut));
        left_store.push(check_and_finish(&after_kill));
    }
    // The interruptions have produced both outcomes.
    assert!(left_store.contains(&true) && left_store.contains(&false), "{left_store:?}");
}

#[test]
fn a_file_system_without_hard_links_keeps_its_store() {
    let disk = disk_with_store();
    disk.set_linking(false);
    assert!(grow(&dir_on(&disk)).unwrap_err().to_string().contains("hard link"));

    // Only files of the store remain. The first name is `.keep`.
    let names = dir_on(&disk).list().unwrap();
    assert!(names[1..].iter().all(|name| pentad_engine::ClosedStore::owns(name)));

    // The store is intact, and grows once the file system has hard links.
    disk.set_linking(true);
    assert!(check_and_finish(&disk));
}
