//! Kills, power cuts and errors while a store becomes a node.

use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimDisk;
use pentad_engine::{ErrorKind, Options, Store};
use tempfile::TempDir;

use super::{DataDirectory, DiskPath, first_store, grow};
use crate::raft::{GroupDirectory, StoppedGroup};

thread_local! {
    /// A group asks the real file system for its size, so its path must exist there too.
    static REAL: TempDir = {
        let dir = TempDir::new().unwrap();
        std::fs::create_dir_all(dir.path().join("groups/0")).unwrap();
        dir
    };
}

fn dir_on(disk: &SimDisk) -> DiskPath {
    REAL.with(|dir| DiskPath::on(Arc::new(disk.clone()), dir.path()))
}

fn open(dir: &DiskPath) -> pentad_engine::Result<Store> {
    Options::new().environment(Environment { background: false, ..dir.environment() }).open(dir)
}

fn disk_with_store() -> SimDisk {
    let disk = SimDisk::from_image(1, &[(REAL.with(|dir| dir.path().join(".keep")), vec![])].into());
    disk.set_linking(true);
    disk.set_capacity(Some(64 << 20));
    open(&dir_on(&disk)).unwrap().increment("count", 7).unwrap();
    disk
}

/// Checks that the disk has a whole store that can grow, or a whole node. Returns whether it had the store.
fn check(disk: &SimDisk) -> bool {
    let dir = dir_on(disk);
    let counted = open(&dir).and_then(|store| store.increment("count", 1));
    match &counted {
        Ok(_) => assert!(DataDirectory::open_at(&dir).is_err() && grow(&dir).unwrap()),
        Err(error) => assert_eq!(error.kind(), ErrorKind::NotAStore, "{error}"),
    }
    let node = DataDirectory::open_at(&dir).unwrap();
    assert_eq!(dir.names().unwrap(), [".keep", "groups", "lock", "node"]);
    let group = StoppedGroup::open(&GroupDirectory::open(node.group(), None).unwrap()).unwrap();
    assert_eq!(group.membership().voters[0].ids, [2]);
    assert_eq!(
        open(&first_store(&dir)).unwrap().increment("count", 0).unwrap(),
        7 + i64::from(counted.is_ok())
    );
    counted.is_ok()
}

#[test]
fn a_kill_or_a_power_cut_at_any_step_leaves_the_store_or_the_node() {
    let mut found = Vec::new();
    for step in 0.. {
        let disk = disk_with_store();
        disk.fail_after(disk.operations() + step);
        if grow(&dir_on(&disk)).is_ok() {
            assert!(!check(&disk.crash_exact(512, &mut |_| false)), "the node is durable");
            break;
        }
        found.extend([disk.crash(step), disk.kill()].iter().map(check));
    }
    assert!(found.contains(&true) && found.contains(&false), "{found:?}");
}

#[test]
fn a_file_system_without_hard_links_keeps_its_store() {
    let disk = disk_with_store();
    disk.set_linking(false);
    assert!(grow(&dir_on(&disk)).unwrap_err().to_string().contains("hard link"));
    assert!(dir_on(&disk).list().unwrap()[1..].iter().all(|name| pentad_engine::ClosedStore::owns(name)));
    disk.set_linking(true);
    assert!(check(&disk));
}
