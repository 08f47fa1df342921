//! F38: a backup that reports success can be restored, and a program sees every failure.

#[cfg(feature = "s3")]
mod harm;
#[cfg(feature = "s3")]
mod service;

use std::fs;
use std::time::Duration;

use pentad_any::{BackupOptions, ErrorKind, Store};

/// After the first round, only a flush runs one.
fn on_demand() -> BackupOptions {
    BackupOptions::new().interval(Duration::from_secs(1_800))
}

/// An idle store caused no round, so a backup that had lost its files ended with success.
#[test]
fn f38_the_backup_of_an_idle_store_replaces_lost_files() {
    for lost in ["segments", "00000001.backup"] {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("backups");
        let store = Store::in_memory().unwrap();
        store.put("key", "1").unwrap();
        let backup = store.backup_continuously(&to, &on_demand()).unwrap();
        backup.flush().unwrap();
        match fs::read_dir(to.join(lost)) {
            Ok(files) => files.for_each(|file| fs::remove_file(file.unwrap().path()).unwrap()),
            Err(_) => fs::remove_file(to.join(lost)).unwrap(),
        }
        backup.stop().unwrap();
        assert_eq!(backup.flush().unwrap_err().kind(), ErrorKind::Closed);
        assert_eq!(Store::restore(&to, dir.path().join("new")).unwrap().get("key").unwrap().unwrap(), "1");
    }
}

/// The program writes the store that it has open, and not the one that has taken its path.
#[cfg(unix)]
#[test]
fn f38_the_backup_of_a_program_follows_its_store_through_a_move() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let store = Store::open(path("data")).unwrap();
    let inside = store.backup_continuously(path("data/backups"), &on_demand());
    assert_eq!(inside.unwrap_err().kind(), ErrorKind::InvalidInput);
    let backup = store.backup_continuously(path("backups"), &on_demand()).unwrap();
    backup.flush().unwrap();
    fs::rename(path("data"), path("moved")).unwrap();
    let other = Store::open(path("data")).unwrap();
    let foreign = other.backup_continuously(path("backups"), &on_demand());
    assert_eq!(foreign.unwrap_err().kind(), ErrorKind::InvalidInput);
    store.put("key", "1").unwrap();
    backup.stop().unwrap();
    assert_eq!(Store::restore(path("backups"), path("new")).unwrap().get("key").unwrap().unwrap(), "1");
}

/// After the removal of its target, a backup began again in silence, although all earlier states were lost.
#[test]
fn f38_a_backup_warns_when_its_target_was_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("backups");
    let store = Store::in_memory().unwrap();
    let backup = store.backup_continuously(&to, &on_demand()).unwrap();
    backup.flush().unwrap();
    // A single backup gives the continuous one a successor, which is no loss.
    store.backup(&to).unwrap();
    store.put("key", "1").unwrap();
    backup.flush().unwrap();
    assert_eq!(backup.status().failures, 0);

    fs::remove_dir_all(&to).unwrap();
    store.put("key", "2").unwrap();
    backup.stop().unwrap();
    let warning = backup.status().last_warning.unwrap();
    assert!(warning.to_string().contains("commits 1 to 1 is gone"), "{warning}");
}

/// A copy had taken the path of the open store. The backup followed that copy, and reported success.
#[cfg(unix)]
#[test]
fn f38_the_backup_of_a_program_does_not_follow_a_copy_of_its_store() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    Store::open(path("data")).unwrap().close().unwrap();
    fs::create_dir(path("copy")).unwrap();
    for file in fs::read_dir(path("data")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), path("copy").join(file.file_name())).unwrap();
    }
    let store = Store::open(path("data")).unwrap();
    fs::rename(path("data"), path("moved")).unwrap();
    fs::rename(path("copy"), path("data")).unwrap();
    let backup = store.backup_continuously(path("backups"), &on_demand()).unwrap();
    store.put("key", "1").unwrap();
    backup.stop().unwrap();
    assert_eq!(Store::restore(path("backups"), path("new")).unwrap().get("key").unwrap().unwrap(), "1");
}
