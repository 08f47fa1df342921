//! F38: a backup that reports success can be restored, and a program sees every failure.

#[cfg(feature = "s3")]
mod harm;
mod replicas;
#[cfg(feature = "s3")]
mod service;

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use pentad_any::{BackupOptions, Backups, Bytes, ErrorKind, RestorePoint, Store};

use crate::site::{Place, Site};

/// After the first round, only a flush runs one.
pub(crate) fn on_demand() -> BackupOptions {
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

fn value_at(backups: &Path, point: RestorePoint) -> Bytes {
    let dir = tempfile::tempdir().unwrap();
    Backups::at(backups).restore(point, dir.path().join("new")).unwrap().get("key").unwrap().unwrap()
}

#[test]
fn f38_a_dropped_backup_runs_a_last_round() {
    let to = tempfile::tempdir().unwrap();
    let store = Store::in_memory().unwrap();
    let backup = store.backup_continuously(to.path(), &on_demand()).unwrap();
    backup.flush().unwrap();
    store.put("key", "last").unwrap();
    drop(backup);
    assert_eq!(value_at(to.path(), RestorePoint::newest()), "last");
}

#[test]
fn f38_a_backup_restores_the_times_at_which_its_store_was_quiet() {
    let to = tempfile::tempdir().unwrap();
    let store = Store::in_memory().unwrap();
    store.put("key", "quiet").unwrap();
    let backup = store.backup_continuously(to.path(), &on_demand()).unwrap();
    backup.flush().unwrap();
    let watched = SystemTime::now();
    backup.stop().unwrap();
    assert_eq!(value_at(to.path(), RestorePoint::time(watched)), "quiet");
    let unwatched = RestorePoint::time(SystemTime::now() + Duration::from_secs(60));
    let new = tempfile::tempdir().unwrap();
    assert!(Backups::at(to.path()).restore(unwatched, new.path().join("store")).is_err());
}

#[test]
fn f38_the_loss_of_the_file_repository_costs_no_backup() {
    for place in [Place::Directory, Place::Client] {
        let site = Site::start(place);
        let store = site.database();
        let to = tempfile::tempdir().unwrap();
        let header = to.path().join("repository");
        store.put("key", "1").unwrap();
        store.backup(to.path()).unwrap();
        fs::remove_file(&header).unwrap();
        assert_eq!(value_at(to.path(), RestorePoint::newest()), "1");

        fs::write(&header, "").unwrap();
        assert!(Store::in_memory().unwrap().backup(to.path()).is_err(), "the backups keep their owner");
        store.backup(to.path()).unwrap();
        assert_eq!(Backups::at(to.path()).list().unwrap().len(), 2);
    }
}

/// The commits after the last round of the former leader were in no backup. Without such commits, a restore took the
/// equal sequences for a rollback.
#[test]
fn f38_a_change_of_the_leader_leaves_no_gap() {
    let site = Site::start(Place::ClientOfThree);
    let to = tempfile::tempdir().unwrap();
    let mut written = Vec::new();
    for (leader, puts) in [(0, 1), (1, 3), (2, 0), (0, 2)] {
        for _ in 0..puts {
            written.push(site.database().put("key", written.len().to_string()).unwrap().sequence.unwrap());
        }
        site.lead(leader);
        site.back_up_node(leader, to.path());
    }
    assert!(Backups::at(to.path()).list().unwrap().len() > 1, "several replicas were copied");
    for (number, sequence) in written.into_iter().enumerate() {
        assert_eq!(value_at(to.path(), RestorePoint::sequence(sequence)), number.to_string());
    }
}
