//! Directories that move, volumes, and the locks between a restore and a backup.
#![expect(clippy::disallowed_methods, reason = "the tests act on directories as an operator does")]

use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use pentad_engine::replica::BackupSource;
use pentad_engine::{Backups, ErrorKind, Options, Store};

/// A store at `data` with one key, and one backup at `backups`.
fn backed_up(root: &Path) -> (Store, Backups) {
    let store = Store::open(root.join("data")).unwrap();
    store.put("kept", "1").unwrap();
    store.backup(root.join("backups"), &mut |_| ()).unwrap();
    (store, Backups::open(root.join("backups")).unwrap())
}

/// A restored store was moved into place, and the backup went on with the old directory, which looked idle.
#[test]
fn f38_a_source_notices_that_its_path_names_another_directory() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let (store, backups) = backed_up(root.path());
    let open = || BackupSource::open(&at("data"), &at("backups"), &Options::new()).unwrap();
    let mut source = open();
    source.lend().unwrap();
    fs::rename(at("data"), at("old")).unwrap();
    assert_eq!(source.lend().unwrap_err().kind(), ErrorKind::StoreNotFound);
    backups.restore(None, at("data"), &mut |_| ()).unwrap();
    assert_eq!(source.lend().unwrap_err().kind(), ErrorKind::StoreNotFound);
    assert_ne!(open().lend().unwrap().position().incarnation, store.incarnation());
}

/// A restore held the lock of the repository, so no backup ran during a test of the backups.
#[test]
fn f38_a_restore_holds_up_removals_and_no_backup() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let (store, backups) = backed_up(root.path());
    let mut meanwhile = |_| {
        store.put("later", "1").unwrap();
        store.backup(at("backups"), &mut |_| ()).unwrap();
        assert_eq!(backups.keep_newest(1).unwrap_err().kind(), ErrorKind::Locked);
    };
    backups.restore(None, at("restored"), &mut meanwhile).unwrap();
    assert_eq!(Store::open(at("restored")).unwrap().len(), 1);
    assert!(backups.keep_newest(1).unwrap() > 0);
}

/// A restore refused every existing path, and so the empty volume of a new machine.
#[test]
fn f38_a_restore_fills_an_empty_volume_also_after_an_interruption() {
    let root = tempfile::tempdir().unwrap();
    let (_store, backups) = backed_up(root.path());
    let volume = root.path().join("volume");
    fs::create_dir_all(volume.join("lost+found")).unwrap();
    let inode = fs::metadata(&volume).unwrap().ino();
    let restore = || backups.restore(None, &volume, &mut |_| ());
    let mut cancel = |_| {
        assert_eq!(Store::open(&volume).unwrap_err().kind(), ErrorKind::NotAStore);
        assert_eq!(restore().unwrap_err().kind(), ErrorKind::Locked);
        ControlFlow::Break(())
    };
    assert_eq!(backups.restore(None, &volume, &mut cancel).unwrap_err().kind(), ErrorKind::Cancelled);
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);
    restore().unwrap();
    assert_eq!(restore().unwrap_err().kind(), ErrorKind::InvalidInput);

    // The state after a kill just before the last move.
    let staging = volume.join(".pentad-restoring");
    fs::create_dir(&staging).unwrap();
    fs::rename(volume.join("identity"), staging.join("identity")).unwrap();
    restore().unwrap();
    assert!(Store::open(&volume).unwrap().contains_key("kept").unwrap());
    assert_eq!(fs::metadata(&volume).unwrap().ino(), inode);
    assert!(volume.join("lost+found").exists() && !staging.exists());
}

/// Someone moved the files of a store into the volume during a restore. The restore gave up, and removed them.
#[test]
fn f38_a_failed_restore_removes_only_its_own_files() {
    let root = tempfile::tempdir().unwrap();
    let (_store, backups) = backed_up(root.path());
    let volume = root.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let foreign = volume.join("0000000000000001.log");
    let refused = backups.restore(None, &volume, &mut |_| fs::write(&foreign, "the only copy").unwrap());
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(fs::read(&foreign).unwrap(), b"the only copy");
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);
}

/// During a long restore, each removal read the newest backup before it found the lock taken.
#[test]
fn f38_a_removal_reads_no_segment_during_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let (store, backups) = backed_up(root.path());
    store.put("later", "1").unwrap();
    store.backup(at("backups"), &mut |_| ()).unwrap();
    // A removal that reads the newest backup reports this loss.
    let files = fs::read_dir(at("backups/segments")).unwrap().map(|entry| entry.unwrap().path());
    fs::remove_file(files.max().unwrap()).unwrap();
    let mut meanwhile = |_| assert_eq!(backups.keep_newest(1).unwrap_err().kind(), ErrorKind::Locked);
    backups.restore(Some(1), at("restored"), &mut meanwhile).unwrap();
    assert_eq!(backups.keep_newest(1).unwrap_err().kind(), ErrorKind::Damaged);
}
