//! F38: a backup that reports success can be restored, and a program sees every failure.

#[cfg(feature = "object")]
mod encrypted_directory;
#[cfg(feature = "s3")]
mod harm;
mod replicas;
mod revocations;
#[cfg(feature = "s3")]
mod service;

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use pentad_any::{BackupOptions, Backups, Bytes, ErrorKind, Options, RestorePoint, Store};

use crate::site::{Place, Site};

/// After the first round, only a flush runs one.
pub(crate) fn on_demand() -> BackupOptions {
    BackupOptions::new().interval(Duration::from_secs(1_800))
}

/// A directory of backups, with or without a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Plain,
    #[cfg(feature = "object")]
    Encrypted,
}

impl Target {
    fn each(test: impl Fn(Self)) {
        test(Self::Plain);
        #[cfg(feature = "object")]
        test(Self::Encrypted);
    }

    /// Each key is new, so it remembers no place, like that of another process.
    fn options(self) -> Options {
        match self {
            Self::Plain => Options::new(),
            #[cfg(feature = "object")]
            Self::Encrypted => Options::new().encryption_key(pentad_any::EncryptionKey::from_bytes(&[1; 32])),
        }
    }

    fn on_demand(self) -> BackupOptions {
        on_demand().target(self.options())
    }

    fn backups(self, directory: &Path) -> Backups {
        Backups::at(directory).options(self.options())
    }

    fn value_at(self, directory: &Path, point: RestorePoint) -> Bytes {
        let new = tempfile::tempdir().unwrap();
        let restored = self.backups(directory).restore(point, new.path().join("new")).unwrap();
        restored.get("key").unwrap().unwrap()
    }

    fn newest_value(self, directory: &Path) -> Bytes {
        self.value_at(directory, RestorePoint::newest())
    }
}

/// An idle store caused no round, so a backup that had lost its files ended with success.
#[test]
fn f38_the_backup_of_an_idle_store_replaces_lost_files() {
    Target::each(|target| {
        let names: &[_] = if target == Target::Plain { &["segments", "00000001.backup"] } else { &["index"] };
        for lost in names {
            let dir = tempfile::tempdir().unwrap();
            let to = dir.path().join("backups");
            let store = Store::in_memory().unwrap();
            store.put("key", "1").unwrap();
            let backup = store.backup_continuously(&to, &target.on_demand()).unwrap();
            backup.flush().unwrap();
            match fs::read_dir(to.join(lost)) {
                Ok(files) => files.for_each(|file| fs::remove_file(file.unwrap().path()).unwrap()),
                Err(_) => fs::remove_file(to.join(lost)).unwrap(),
            }
            backup.stop().unwrap();
            assert_eq!(backup.flush().unwrap_err().kind(), ErrorKind::Closed);
            assert_eq!(target.newest_value(&to), "1");
        }
    });
}

/// The program writes the store that it has open, and not the one that has taken its path.
#[cfg(unix)]
#[test]
fn f38_the_backup_of_a_program_follows_its_store_through_a_move() {
    Target::each(|target| {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        let store = Store::open(path("data")).unwrap();
        let inside = store.backup_continuously(path("data/backups"), &target.on_demand());
        assert_eq!(inside.unwrap_err().kind(), ErrorKind::InvalidInput);
        let backup = store.backup_continuously(path("backups"), &target.on_demand()).unwrap();
        backup.flush().unwrap();
        fs::rename(path("data"), path("moved")).unwrap();
        let other = Store::open(path("data")).unwrap();
        let foreign = other.backup_continuously(path("backups"), &target.on_demand());
        assert_eq!(foreign.unwrap_err().kind(), ErrorKind::InvalidInput);
        store.put("key", "1").unwrap();
        backup.stop().unwrap();
        assert_eq!(target.newest_value(&path("backups")), "1");
    });
}

/// After the removal of its target, a backup began again in silence, although all earlier states were lost.
#[test]
fn f38_a_backup_warns_when_its_target_was_emptied() {
    Target::each(|target| {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("backups");
        let store = Store::in_memory().unwrap();
        let backup = store.backup_continuously(&to, &target.on_demand()).unwrap();
        backup.flush().unwrap();
        // A single backup gives the continuous one a successor, which is no loss.
        store.backup_with(&to, &target.on_demand()).unwrap();
        store.put("key", "1").unwrap();
        backup.flush().unwrap();
        assert_eq!(backup.status().failures, 0);

        fs::remove_dir_all(&to).unwrap();
        store.put("key", "2").unwrap();
        backup.stop().unwrap();
        let warning = backup.status().last_warning.unwrap();
        assert!(warning.to_string().contains("commits 1 to 1 is gone"), "{warning}");
        assert_eq!(target.newest_value(&to), "2");
    });
}

/// The backup began again below the mount point, and reported no lag.
#[cfg(target_os = "linux")]
#[test]
fn f47_a_backup_fails_while_its_disk_is_unmounted() {
    Target::each(|target| {
        let dir = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir_in("/dev/shm").unwrap();
        // A link to another file system stands for the mount.
        let mount_point = dir.path().join("mounted");
        let mount = || std::os::unix::fs::symlink(disk.path(), &mount_point).unwrap();
        let to = mount_point.join("backups");
        mount();
        let store = Store::in_memory().unwrap();
        let backup = store.backup_continuously(&to, &target.on_demand()).unwrap();
        backup.flush().unwrap();

        fs::remove_file(&mount_point).unwrap();
        fs::create_dir(&mount_point).unwrap();
        store.put("key", "1").unwrap();
        let error = backup.flush().unwrap_err();
        assert!(error.to_string().contains("no longer mounted"), "{error}");

        // This fails unless the directory is still empty.
        fs::remove_dir(&mount_point).unwrap();
        mount();
        backup.stop().unwrap();
        assert_eq!(target.newest_value(&to), "1");
    });
}

/// A copy had taken the path of the open store. The backup followed that copy, and reported success.
#[cfg(unix)]
#[test]
fn f38_the_backup_of_a_program_does_not_follow_a_copy_of_its_store() {
    Target::each(|target| {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        Store::open(path("data")).unwrap().close().unwrap();
        pentad_testkit::copy_tree(&path("data"), &path("copy"));
        let store = Store::open(path("data")).unwrap();
        fs::rename(path("data"), path("moved")).unwrap();
        fs::rename(path("copy"), path("data")).unwrap();
        let backup = store.backup_continuously(path("backups"), &target.on_demand()).unwrap();
        store.put("key", "1").unwrap();
        backup.stop().unwrap();
        assert_eq!(target.newest_value(&path("backups")), "1");
    });
}

fn value_at(backups: &Path, point: RestorePoint) -> Bytes {
    Target::Plain.value_at(backups, point)
}

#[test]
fn f38_a_dropped_backup_runs_a_last_round() {
    Target::each(|target| {
        let to = tempfile::tempdir().unwrap();
        let store = Store::in_memory().unwrap();
        let backup = store.backup_continuously(to.path(), &target.on_demand()).unwrap();
        backup.flush().unwrap();
        store.put("key", "last").unwrap();
        drop(backup);
        assert_eq!(target.newest_value(to.path()), "last");
    });
}

/// An encrypted directory recorded a quiet time only once a minute, like a bucket.
#[test]
fn f38_a_backup_restores_the_times_at_which_its_store_was_quiet() {
    Target::each(|target| {
        let to = tempfile::tempdir().unwrap();
        let store = Store::in_memory().unwrap();
        store.put("key", "quiet").unwrap();
        let options = target.on_demand().interval(Duration::from_millis(20));
        let backup = store.backup_continuously(to.path(), &options).unwrap();
        backup.flush().unwrap();
        let watched = SystemTime::now();
        pentad_testkit::until_within(Duration::from_secs(50), "a round records the time", || {
            target.backups(to.path()).list().unwrap().last().unwrap().last_time >= watched
        });
        assert_eq!(target.value_at(to.path(), RestorePoint::time(watched)), "quiet");
        backup.stop().unwrap();
        let unwatched = RestorePoint::time(SystemTime::now() + Duration::from_secs(60));
        let new = tempfile::tempdir().unwrap();
        assert!(target.backups(to.path()).restore(unwatched, new.path().join("store")).is_err());
    });
}

/// An encrypted backup refused the root of a volume.
#[test]
fn f05_a_directory_of_backups_may_have_the_entries_that_systems_leave() {
    const FOLDERS: [&str; 4] = ["lost+found", ".Trash-1000", "$RECYCLE.BIN", "System Volume Information"];
    const FILES: [&str; 5] = [".gitkeep", ".DS_Store", "._keys", "Thumbs.db", "desktop.ini"];
    Target::each(|target| {
        let to = tempfile::tempdir().unwrap();
        let mut files = Vec::from(FILES.map(|name| to.path().join(name)));
        for folder in FOLDERS.map(|name| to.path().join(name)) {
            fs::create_dir(&folder).unwrap();
            files.push(folder.join("file"));
        }
        for file in &files {
            fs::write(file, "foreign").unwrap();
        }
        let store = Store::in_memory().unwrap();
        for value in ["1", "2"] {
            store.put("key", value).unwrap();
            store.backup_with(to.path(), &target.on_demand().keep(1)).unwrap();
        }
        assert_eq!(target.newest_value(to.path()), "2");
        assert!(files.iter().all(|file| file.exists()));
    });
}

/// An encrypted backup took such an error for the outage of a bucket, and its server ran on without a backup.
#[test]
fn f38_a_target_that_cannot_work_fails_the_start() {
    Target::each(|target| {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::in_memory().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        for to in ["file", "file/backups", ""] {
            assert!(store.backup_continuously(dir.path().join(to), &target.on_demand()).is_err(), "{to}");
        }
    });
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
