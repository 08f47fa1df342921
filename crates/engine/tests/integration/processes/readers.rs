//! Read-only handles beside a writer.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use pentad_engine::env::sim::HookedDisk;
use pentad_engine::env::{Environment, RealDisk};
use pentad_engine::{ErrorKind, Options, Retention, Store, WatchEvent, WatchFilter};
use pentad_testkit::{PATIENCE, Random, until};

use super::fixture::{contents, random_batch, rows, small, stream};

fn compact_all(store: &Store) {
    store.prune(store.sequence().next()).unwrap();
    store.compact().unwrap();
}

#[test]
fn f29_readers_agree_with_the_writer_through_compactions_and_restarts() {
    for seed in 0..3 {
        let (dir, mut random) = (tempfile::tempdir().unwrap(), Random::new(seed));
        let mut writer = small().open(dir.path()).unwrap();
        let reader = small().open_read_only(dir.path()).unwrap();
        let environment = Environment { background: false, ..Environment::real() };
        let stalling = small().environment(environment).open_read_only(dir.path()).unwrap();
        let mut held = (reader.snapshot().unwrap(), Vec::new());
        for step in 0..500 {
            match random.index(60) {
                0 => compact_all(&writer),
                1 => {
                    writer.close().unwrap();
                    writer = small().open(dir.path()).unwrap();
                }
                2 => held = (reader.snapshot().unwrap(), rows(writer.iter())),
                3 => assert_eq!(contents(&stalling), contents(&writer), "seed {seed}, step {step}"),
                4 => assert_eq!(contents(&Store::open_read_only(dir.path()).unwrap()), contents(&writer)),
                _ => drop(writer.commit(random_batch(&writer, &mut random))),
            }
            assert_eq!(contents(&reader), contents(&writer), "seed {seed}, step {step}");
            assert_eq!(rows(held.0.iter()), held.1, "seed {seed}, step {step}");
        }
        assert!(writer.sequence().0 > 200);
    }
}

#[test]
fn f29_a_sleeping_watch_gets_commits_and_expiries_of_later_writers() {
    let dir = tempfile::tempdir().unwrap();
    Store::open(dir.path()).unwrap().put("key", "0").unwrap();
    assert!(
        Store::open_read_only(dir.path()).unwrap().watch(WatchFilter::All, None).unwrap().next().is_none()
    );
    let reader = Options::new().follow(true).open_read_only(dir.path()).unwrap();
    let (watch, (sender, events)) =
        (reader.watch(WatchFilter::All, None).unwrap(), std::sync::mpsc::channel());
    std::thread::spawn(move || watch.with_previous().try_for_each(|event| sender.send(event)));
    let next = || events.recv_timeout(PATIENCE).unwrap();
    for round in 1..6 {
        let writer = Store::open(dir.path()).unwrap();
        std::thread::sleep(Duration::from_millis(50));
        writer.put("key", round.to_string()).unwrap();
        let WatchEvent::Commit(commit) = next().unwrap() else { panic!("a put is a commit") };
        assert_eq!(commit.changes[0].previous.as_deref(), Some((round - 1).to_string().as_bytes()));
        writer.put_expiring("session", "", Duration::from_millis(30)).unwrap();
        std::assert_matches!([next(), next()], [Ok(WatchEvent::Commit(_)), Ok(WatchEvent::Expired { .. })]);
        compact_all(&writer);
    }
    reader.close().unwrap();
    assert_eq!(next().unwrap_err().kind(), ErrorKind::Closed);
}

/// A new open after a compaction once left the handle watched for ever, so that it kept the commits of the
/// watches' window beyond its retention.
#[test]
fn f29_a_reader_keeps_commits_for_a_watch_of_an_earlier_open_only_until_it_ends() {
    for does_watch_move in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let options = small().retention(Retention::Commits(2));
        let writer = options.open(dir.path()).unwrap();
        // Without background tasks, the first read after a compaction opens the store again.
        let environment = Environment { background: false, ..Environment::real() };
        let reader = options.environment(environment).open_read_only(dir.path()).unwrap();
        // Commits ten times, and returns how many commits the reader retains.
        let retained_after_commits = || {
            for _ in 0..10 {
                writer.put("key", "value").unwrap();
                reader.get("key").unwrap();
            }
            reader.sequence().next().0 - reader.oldest_batch().unwrap().0
        };

        let mut watch = reader.watch(WatchFilter::All, None).unwrap();
        for _ in 0..3 {
            assert!(retained_after_commits() >= 10, "the watch extends the retention of each open");
            compact_all(&writer);
            writer.put("key", "value").unwrap();
            reader.get("key").unwrap();
        }
        if does_watch_move {
            // The watch has slept through two opens, whose commits are lost.
            while !matches!(watch.try_next(), Ok(None)) {
                watch.skip_lost();
            }
            assert!(retained_after_commits() >= 10, "the watch now belongs to the newest open");
        }
        drop(watch);
        assert_eq!(retained_after_commits(), 2);
    }
}

/// The number of removed files of the store that this process still maps.
fn removed_maps(dir: &Path) -> usize {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    maps.lines().filter(|map| map.contains(dir.to_str().unwrap()) && map.ends_with("(deleted)")).count()
}

#[test]
fn f29_a_reader_holds_only_the_files_of_its_snapshots() {
    pentad_testkit::needs_linux!("/proc");
    let dir = tempfile::tempdir().unwrap();
    let writer = small().checkpoint_bytes(u64::MAX).open(dir.path()).unwrap();
    let reader = Store::open_read_only(dir.path()).unwrap();
    writer.put("film", stream(&writer, &[7; 100_000])).unwrap();
    let snapshot = reader.snapshot().unwrap();
    writer.delete("film").unwrap();
    compact_all(&writer);
    assert!(writer.stats().pinned_bytes > 100_000);
    assert_eq!(snapshot.get("film").unwrap().unwrap()[..], [7; 100_000]);
    drop(snapshot);
    until("the space returns", || writer.stats().pinned_bytes == 0 && removed_maps(dir.path()) == 0);
}

#[test]
fn f29_a_backup_of_a_reader_survives_a_compaction_in_its_middle() {
    let dir = tempfile::tempdir().unwrap();
    let [path, backups, restored] = ["store", "backups", "restored"].map(|name| dir.path().join(name));
    let writer = small().open(&path).unwrap();
    let reader = Store::open_read_only(&path).unwrap();
    (0..200).for_each(|key| drop(writer.put(key.to_string(), &[1; 1_000]).unwrap()));
    let before = contents(&writer);
    let mut disturb = |_| {
        writer.delete_prefix("").unwrap();
        compact_all(&writer);
    };
    reader.backup(&backups, &mut disturb).unwrap();
    pentad_engine::Backups::open(&backups).unwrap().restore(None, &restored, &mut |_| ()).unwrap();
    assert_eq!(contents(&Store::open(&restored).unwrap()), before);
    assert!(reader.is_empty());
    assert_eq!(pentad_engine::verify(&path, &Options::new(), &mut disturb).unwrap().damage, []);
}

#[test]
fn f29_a_reader_of_a_store_without_a_head_sees_the_first_commit_of_a_writer() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(dir.path()).unwrap());
    fs::remove_file(dir.path().join("head")).unwrap();
    let reader = Store::open_read_only(dir.path()).unwrap();
    assert!(reader.is_empty() && !dir.path().join("head").exists());
    if !super::fixture::uses_linux() {
        // The head carries the flags, so this reader has taken the lock.
        return assert_eq!(small().open(dir.path()).unwrap_err().kind(), ErrorKind::Locked);
    }
    let writer = small().open(dir.path()).unwrap();
    writer.put("key", "").unwrap();
    assert_eq!(reader.len(), 1);
}

#[test]
fn f29_a_writer_that_publishes_nothing_suspends_readers_until_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(dir.path()).unwrap());
    let reader = Store::open_read_only(dir.path()).unwrap();
    // This disk has no descriptors, so the writer locks the store as older versions do.
    let disk = std::sync::Arc::new(HookedDisk::new(RealDisk, |_, _| ()));
    let older =
        Options::new().environment(Environment { disk, ..Environment::real() }).open(dir.path()).unwrap();
    older.put("key", "").unwrap();
    assert_eq!(Store::open_read_only(dir.path()).unwrap_err().kind(), ErrorKind::Locked);
    assert_eq!(Options::new().shared(true).open(dir.path()).unwrap_err().kind(), ErrorKind::Locked);
    until("the reader notices", || reader.get("key").is_err_and(|error| error.kind() == ErrorKind::Locked));
    assert_eq!(reader.iter().next().unwrap().unwrap_err().kind(), ErrorKind::Locked);
    drop(older);
    assert!(reader.contains_key("key").unwrap());
}

#[test]
fn new_files_have_the_permissions_of_the_identity() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(dir.path()).unwrap());
    let files = || fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    files().for_each(|file| fs::set_permissions(file, fs::Permissions::from_mode(0o640)).unwrap());
    small().open(dir.path()).unwrap().put("key", &[0; 100_000]).unwrap();
    files().for_each(|file| {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640, "{file:?}")
    });
}
